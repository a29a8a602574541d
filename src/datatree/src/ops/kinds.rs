//! The set of operations. On the wire an operation is an arbitrary integer ([`OpCode`]). Converting
//! it to these enums lets the compiler flag every match that a new operation must extend.

use proto::OpCode;

macro_rules! operations {
    ($(#[$about:meta])* $name:ident { $($(#[$about_one:meta])* $operation:ident = $code:ident,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$about_one])* $operation,)*
        }

        impl $name {
            pub fn of(code: OpCode) -> Option<$name> {
                match code {
                    $(OpCode::$code => Some($name::$operation),)*
                    _ => None,
                }
            }

            pub fn code(self) -> OpCode {
                match self {
                    $($name::$operation => OpCode::$code,)*
                }
            }
        }
    };
}

operations! {
    /// Operations that become a transaction.
    Write {
        Create = CREATE,
        Create2 = CREATE2,
        CreateContainer = CREATE_CONTAINER,
        CreateTtl = CREATE_TTL,
        Delete = DELETE,
        DeleteContainer = DELETE_CONTAINER,
        SetData = SET_DATA,
        SetAcl = SET_ACL,
        Reconfig = RECONFIG,
        Multi = MULTI,
        CheckNotExists = CHECK_NOT_EXISTS,
        CreateIfNotExists = CREATE_IF_NOT_EXISTS,
        RemoveRecursive = REMOVE_RECURSIVE,
        CheckStat = CHECK_STAT,
        TryRemove = TRY_REMOVE,
        Raise = RAISE,
        CreateSession = CREATE_SESSION,
        CloseSession = CLOSE_SESSION,
        /// An operation that clients may not request, forwarded by a learner. The learner still
        /// waits for a transaction, and gets an error transaction.
        Unknown = ERROR,
    }
}

operations! {
    /// Operations served from the local tree, after the session's earlier writes.
    Read {
        Exists = EXISTS,
        GetData = GET_DATA,
        GetAcl = GET_ACL,
        GetChildren = GET_CHILDREN,
        GetChildren2 = GET_CHILDREN2,
        Sync = SYNC,
        Ping = PING,
        CheckWatches = CHECK_WATCHES,
        RemoveWatches = REMOVE_WATCHES,
        MultiRead = MULTI_READ,
        SetWatches = SET_WATCHES,
        SetWatches2 = SET_WATCHES2,
        GetEphemerals = GET_EPHEMERALS,
        GetAllChildrenNumber = GET_ALL_CHILDREN_NUMBER,
        GetChildrenPage = GET_CHILDREN_PAGE,
        AddWatch = ADD_WATCH,
        WhoAmI = WHO_AM_I,
        FilteredList = FILTERED_LIST,
        ListWithStatsAndData = LIST_WITH_STATS_AND_DATA,
        ListRecursive = LIST_RECURSIVE,
    }
}

/// What to do with a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Write(Write),
    Read(Read),
    /// Changes the connection's identities. Handled immediately on receipt.
    Identity,
    /// Unknown, or not allowed for clients.
    Refused,
}

/// Classifies a client's request by its opcode.
pub fn route(code: OpCode) -> Route {
    if let Some(read) = Read::of(code) {
        return Route::Read(read);
    }
    match Write::of(code) {
        Some(Write::CreateSession | Write::DeleteContainer | Write::Unknown) => Route::Refused,
        Some(write) => Route::Write(write),
        None if matches!(code, OpCode::AUTH | OpCode::SASL) => Route::Identity,
        None => Route::Refused,
    }
}

impl Route {
    /// Whether the request may touch thousands of znodes, or copy far more than its own size.
    pub fn may_take_long(self) -> bool {
        match self {
            Route::Write(write) => {
                matches!(write, Write::Multi | Write::RemoveRecursive | Write::Raise)
            }
            Route::Read(read) => matches!(
                read,
                Read::MultiRead
                    | Read::SetWatches
                    | Read::SetWatches2
                    | Read::GetEphemerals
                    | Read::GetAllChildrenNumber
                    | Read::GetChildrenPage
                    | Read::FilteredList
                    | Read::ListWithStatsAndData
                    | Read::ListRecursive
            ),
            Route::Identity | Route::Refused => false,
        }
    }
}
