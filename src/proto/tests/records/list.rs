//! Every record that is decoded with serde, with its name in the schema.

/// Expands `$callback! { context; path::Record = "SchemaName", ... }`. The paths
/// start at `proto`, `client`, `quorum` and `txn`.
macro_rules! with_every_record {
    ($callback:ident $(, $context:tt)*) => {
        $callback! {
            ($($context),*)
            proto::Id = "Id",
            proto::Acl = "ACL",
            proto::Stat = "Stat",
            proto::StatPersisted = "StatPersisted",
            proto::ClientInfo = "ClientInfo",
            client::ConnectRequest = "ConnectRequest",
            client::ConnectResponse = "ConnectResponse",
            client::RequestHeader = "RequestHeader",
            client::ReplyHeader = "ReplyHeader",
            client::MultiHeader = "MultiHeader",
            client::WatcherEvent = "WatcherEvent",
            client::AuthPacket = "AuthPacket",
            client::GetSaslRequest = "GetSASLRequest",
            client::SetSaslResponse = "SetSASLResponse",
            client::WhoAmIResponse = "WhoAmIResponse",
            client::CreateRequest = "CreateRequest",
            client::CreateTtlRequest = "CreateTTLRequest",
            client::CreateResponse = "CreateResponse",
            client::DeleteRequest = "DeleteRequest",
            client::DeleteContainerRequest = "DeleteContainerRequest",
            client::SetDataRequest = "SetDataRequest",
            client::SetAclRequest = "SetACLRequest",
            client::CheckVersionRequest = "CheckVersionRequest",
            client::SyncRequest = "SyncRequest",
            client::ReconfigRequest = "ReconfigRequest",
            client::ExistsRequest = "ExistsRequest",
            client::GetDataRequest = "GetDataRequest",
            client::GetDataResponse = "GetDataResponse",
            client::GetChildrenRequest = "GetChildrenRequest",
            client::GetChildrenResponse = "GetChildrenResponse",
            client::GetChildren2Request = "GetChildren2Request",
            client::GetChildren2Response = "GetChildren2Response",
            client::GetAclRequest = "GetACLRequest",
            client::GetAclResponse = "GetACLResponse",
            client::GetEphemeralsRequest = "GetEphemeralsRequest",
            client::GetAllChildrenNumberRequest = "GetAllChildrenNumberRequest",
            client::SetWatches = "SetWatches",
            client::SetWatches2 = "SetWatches2",
            client::AddWatchRequest = "AddWatchRequest",
            client::CheckWatchesRequest = "CheckWatchesRequest",
            client::RemoveWatchesRequest = "RemoveWatchesRequest",
            client::ErrorResponse = "ErrorResponse",
            quorum::LearnerInfo = "LearnerInfo",
            quorum::QuorumAuthPacket = "QuorumAuthPacket",
            txn::TxnHeader = "TxnHeader",
            txn::TxnDigest = "TxnDigest",
            txn::CreateTxn = "CreateTxn",
            txn::DeleteTxn = "DeleteTxn",
            txn::SetDataTxn = "SetDataTxn",
            txn::SetAclTxn = "SetACLTxn",
            txn::CheckVersionTxn = "CheckVersionTxn",
            txn::CreateSessionTxn = "CreateSessionTxn",
            txn::CloseSessionTxn = "CloseSessionTxn",
            txn::ErrorTxn = "ErrorTxn",
            txn::Txn = "Txn",
            txn::MultiTxn = "MultiTxn",
        }
    };
}

pub(crate) use with_every_record;
