//! The client's blocking calls, one method for each operation. Paths are validated first, as in
//! Java's client.

use std::time::Duration;

use base::ids::Zxid;
use datatree::tree::path::CONFIG;
use jute::Text;
use proto::additions::admin::{self, AdminCommand, AdminError};
use proto::additions::hand_over::{HandOverRequest, HandOverResponse};
use proto::additions::reads::{GetChildrenPageRequest, GetChildrenPageResponse};
use proto::client::*;
use proto::{Acl, ErrorCode, OpCode, Stat};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::pipelined::Write;
use crate::reconfig::Change;
use crate::watches::Registration;
use crate::{Client, Decode, Response, WatchKind, path};

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    Path(path::PathError),
    /// An error from the server or the connection, and the path as the caller passed it.
    Server(ErrorCode, Option<String>),
}

impl CallError {
    pub fn at(path: &str, code: ErrorCode) -> CallError {
        CallError::Server(code, Some(path.to_owned()))
    }

    pub fn code(&self) -> ErrorCode {
        match self {
            CallError::Path(_) => ErrorCode::BAD_ARGUMENTS,
            CallError::Server(code, _) => *code,
        }
    }
}

pub(super) type Call<T> = Result<T, CallError>;

/// Whether a read also sets a one-time watch on the znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    Set,
    None,
}

/// The mode of a new znode, sent as the flag value of Java's `CreateMode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CreateKind {
    pub ephemeral: bool,
    pub sequential: bool,
    pub container: bool,
    pub ttl: Option<Duration>,
}

impl Client {
    /// Validates the path and prepends the chroot.
    pub(super) fn server_path(&self, given: &str) -> Call<Text<'static>> {
        validate(given)?;
        Ok(self.prepend_chroot(given).into())
    }

    /// The path as the server sees it.
    pub fn prepend_chroot(&self, path: &str) -> String {
        self.servers.absolute(path)
    }

    /// Strips the chroot from a server path.
    pub(super) fn strip_chroot(&self, path: &str) -> String {
        let chroot = self.servers.chroot.as_deref().unwrap_or_default();
        path.trim_prefix(chroot).to_owned()
    }

    pub(super) fn call<T>(&self, op: OpCode, body: impl Serialize, read: Decode<T>) -> Response<T> {
        self.send(op, jute::to_vec(&body), None, read)
    }

    /// Sends exists, getData or getChildren, whose requests have the same fields. `path` includes
    /// the chroot.
    pub(super) fn read<T>(
        &self,
        op: OpCode,
        path: Text<'_>,
        watch: Watch,
        decode: Decode<T>,
    ) -> Response<T> {
        let watched = path.or_empty().to_owned();
        let watch = watch == Watch::Set;
        let registration = watch.then_some(match op {
            OpCode::EXISTS => Registration::AddExists(watched),
            OpCode::GET_DATA => Registration::Add(WatchKind::Data, watched),
            _ => Registration::Add(WatchKind::Children, watched),
        });

        let body = jute::to_vec(&GetDataRequest { path, watch });
        self.send(op, body, registration, decode)
    }

    /// Returns the path of the new znode.
    pub fn create(
        &self,
        path: &str,
        data: Option<&[u8]>,
        acl: &[Acl<'_>],
        kind: CreateKind,
    ) -> Call<String> {
        // The server appends the suffix of a sequential znode, so the path may end with a slash.
        let suffix = if kind.sequential { "1" } else { "" };
        validate(&format!("{path}{suffix}"))?;
        check_not_empty(acl)?;

        let created = self.write(Write::create(self, path, data, acl, kind), |body| {
            let created: CreateResponse<'_> = jute::from_slice(body)?;
            Ok(created.path.or_empty().to_owned())
        });
        Ok(self.strip_chroot(&created.wait_at(path)?))
    }

    pub fn delete(&self, path: &str, version: i32) -> Call<()> {
        validate(path)?;
        let write = Write::delete(self, path, version);
        self.write(write, nothing).wait_at(path)
    }

    pub fn get_data(&self, given: &str, watch: Watch) -> Call<(Option<Vec<u8>>, Stat)> {
        let response = self.read(
            OpCode::GET_DATA,
            self.server_path(given)?,
            watch,
            data_and_stat,
        );
        response.wait_at(given)
    }

    /// Reads `/zookeeper/config`. The chroot does not apply to the config znode.
    pub fn get_config(&self, watch: Watch) -> Call<(Option<Vec<u8>>, Stat)> {
        let response = self.read(OpCode::GET_DATA, CONFIG.into(), watch, data_and_stat);
        response.wait_at(CONFIG)
    }

    pub fn set_data(&self, path: &str, data: &[u8], version: i32) -> Call<Stat> {
        validate(path)?;
        let write = Write::set_data(self, path, Some(data), version);
        self.write(write, record).wait_at(path)
    }

    pub fn exists(&self, given: &str, watch: Watch) -> Call<Option<Stat>> {
        let response = self.read(OpCode::EXISTS, self.server_path(given)?, watch, record);
        match response.wait_at(given) {
            Err(CallError::Server(ErrorCode::NO_NODE, _)) => Ok(None),
            found => found.map(Some),
        }
    }

    pub fn get_children(&self, given: &str, watch: Watch) -> Call<(Vec<String>, Stat)> {
        let response = self.read(
            OpCode::GET_CHILDREN2,
            self.server_path(given)?,
            watch,
            |body| {
                let response: GetChildren2Response<'_> = jute::from_slice(body)?;
                Ok((texts(response.children), response.stat))
            },
        );
        response.wait_at(given)
    }

    /// Returns the first `limit` names after `after`, sorted, and whether there are more. Falls
    /// back to fetching the whole list if the server does not support paging.
    pub(crate) fn get_children_page(
        &self,
        path: &str,
        after: &str,
        limit: usize,
    ) -> Call<(Vec<String>, bool, Stat)> {
        let request = GetChildrenPageRequest {
            path: self.server_path(path)?,
            after: after.into(),
            limit: i32::try_from(limit).unwrap_or(i32::MAX),
        };
        let response = self.call(OpCode::GET_CHILDREN_PAGE, request, |body| {
            let page: GetChildrenPageResponse<'_> = jute::from_slice(body)?;
            Ok((texts(page.children), page.has_more, page.stat))
        });
        let page = response.wait_at(path);
        if !has_failed(&page, ErrorCode::UNIMPLEMENTED) {
            return page;
        }

        let mut whole = self.get_children(path, Watch::None);
        // A Java server closes the connection after an unknown opcode.
        if has_failed(&whole, ErrorCode::CONNECTION_LOSS) {
            whole = self.get_children(path, Watch::None);
        }

        let (mut names, stat) = whole?;
        names.retain(|name| name.as_str() > after);
        names.sort_unstable();
        let has_more = names.len() > limit;
        names.truncate(limit);
        Ok((names, has_more, stat))
    }

    pub fn get_acl(&self, given: &str) -> Call<(Vec<Acl<'static>>, Stat)> {
        let path = self.server_path(given)?;
        let response = self.call(OpCode::GET_ACL, GetAclRequest { path }, acl_and_stat);
        response.wait_at(given)
    }

    pub fn set_acl(&self, path: &str, acl: &[Acl<'_>], version: i32) -> Call<Stat> {
        validate(path)?;
        check_not_empty(acl)?;
        self.begin_set_acl(path, acl, version).wait_at(path)
    }

    pub fn sync(&self, given: &str) -> Call<()> {
        let path = self.server_path(given)?;
        let response = self.call(OpCode::SYNC, SyncRequest { path }, nothing);
        response.wait_at(given)
    }

    pub(crate) fn get_ephemerals(&self, prefix: &str) -> Call<Vec<String>> {
        let prefix_path = self.server_path(prefix)?;
        let request = GetEphemeralsRequest { prefix_path };
        let response = self.call(OpCode::GET_EPHEMERALS, request, names);
        response.wait_at(prefix)
    }

    pub(crate) fn get_all_children_number(&self, given: &str) -> Call<i32> {
        let path = self.server_path(given)?;
        let request = GetAllChildrenNumberRequest { path };
        let response = self.call(OpCode::GET_ALL_CHILDREN_NUMBER, request, record);
        response.wait_at(given)
    }

    /// The scheme and the user of each identity.
    pub fn who_am_i(&self) -> Result<Vec<(String, String)>, ErrorCode> {
        let response = self.call(OpCode::WHO_AM_I, (), |body| {
            let response: WhoAmIResponse<'_> = jute::from_slice(body)?;
            let pair = |info: proto::ClientInfo<'_>| (owned(info.auth_scheme), owned(info.user));
            Ok(response.client_info.into_iter().map(pair).collect())
        });
        response.wait()
    }

    pub fn add_watch(&self, given: &str, kind: WatchKind) -> Call<()> {
        let path = self.server_path(given)?;
        let registration = Registration::Add(kind, self.prepend_chroot(given));
        let mode = i32::from(kind == WatchKind::Recursive);
        let body = jute::to_vec(&AddWatchRequest { path, mode });
        let response = self.send(OpCode::ADD_WATCH, body, Some(registration), nothing);
        response.wait_at(given)
    }

    /// Removes the watches of one kind, or all.
    pub(super) fn remove_watches(
        &self,
        given: &str,
        only: Option<WatchKind>,
        local: bool,
    ) -> Call<()> {
        use WatchKind::*;
        // The numbers of Java's `WatcherType`.
        let (kind, kinds): (i32, &[WatchKind]) = match only {
            Some(Children) => (1, &[Children]),
            Some(Data | Exists) => (2, &[Data, Exists]),
            None => (3, &[Children, Data, Exists, Persistent, Recursive]),
            Some(Persistent) => (4, &[Persistent]),
            Some(Recursive) => (5, &[Recursive]),
        };

        let path = self.server_path(given)?;
        let body = jute::to_vec(&RemoveWatchesRequest { path, kind });
        let path = self.prepend_chroot(given);
        let registration = Registration::Remove { kinds, path, local };
        let response = self.send(OpCode::REMOVE_WATCHES, body, Some(registration), nothing);
        response.wait_at(given)
    }

    pub fn reconfigure(
        &self,
        change: Change<'_>,
        version: Zxid,
    ) -> Result<(Vec<u8>, Stat), ErrorCode> {
        let request = ReconfigRequest {
            joining_servers: change.joining.into(),
            leaving_servers: change.leaving.into(),
            new_members: change.members.into(),
            cur_config_id: version,
        };
        let (config, stat) = self.call(OpCode::RECONFIG, request, data_and_stat).wait()?;
        Ok((config.unwrap_or_default(), stat))
    }

    /// Requests a hand-over of leadership, or asks for the result.
    pub fn hand_over(&self, request: HandOverRequest) -> Result<HandOverResponse, ErrorCode> {
        self.call(OpCode::HAND_OVER, request, record).wait()
    }

    /// Sends an administrative request to the connected server, and returns the command's response.
    pub fn admin(&self, command: AdminCommand, body: &[u8]) -> Result<Vec<u8>, AdminError> {
        let request = jute::to_vec(&command).map(|command| [&command, body].concat());
        let response = self.send(OpCode::ADMIN, request, None, |body| Ok(body.to_vec()));
        admin::read_response(&response.wait().map_err(AdminError::Code)?)
    }

    /// As [`Client::admin`], for a command whose request and response are records.
    pub fn ask<T: DeserializeOwned>(
        &self,
        command: AdminCommand,
        request: &impl Serialize,
    ) -> Result<T, AdminError> {
        Ok(record(&self.admin(command, &jute::to_vec(request)?)?)?)
    }

    /// Adds credentials to the session. Does not wait for the response. If the server rejects the
    /// credentials, the client ends in `ClientState::AuthFailed`.
    pub fn add_auth(&self, scheme: &str, auth: &[u8]) {
        let request = AuthPacket {
            kind: 0,
            scheme: scheme.into(),
            auth: auth.into(),
        };
        self.call(OpCode::AUTH, request, nothing);
    }
}

pub(super) fn has_failed<T>(call: &Call<T>, code: ErrorCode) -> bool {
    matches!(call, Err(CallError::Server(found, _)) if *found == code)
}

fn validate(path: &str) -> Call<()> {
    path::validate(path).map_err(CallError::Path)
}

/// Fails for an empty ACL. Java's client rejects an empty ACL without contacting the server, and
/// the error has no path.
fn check_not_empty(acl: &[Acl<'_>]) -> Call<()> {
    match acl {
        [] => Err(CallError::Server(ErrorCode::INVALID_ACL, None)),
        _ => Ok(()),
    }
}

// Decoders of responses.

pub(super) fn nothing(_: &[u8]) -> Result<(), jute::Error> {
    Ok(())
}

pub(super) fn record<T: DeserializeOwned>(body: &[u8]) -> Result<T, jute::Error> {
    jute::from_slice(body)
}

pub(super) fn names(body: &[u8]) -> Result<Vec<String>, jute::Error> {
    jute::from_slice(body).map(texts)
}

pub(super) fn data_and_stat(body: &[u8]) -> Result<(Option<Vec<u8>>, Stat), jute::Error> {
    let GetDataResponse { data, stat } = jute::from_slice(body)?;
    Ok((data.as_bytes().map(<[u8]>::to_vec), stat))
}

pub(super) fn acl_and_stat(body: &[u8]) -> Result<(Vec<Acl<'static>>, Stat), jute::Error> {
    let GetAclResponse { acl, stat } = jute::from_slice(body)?;
    Ok((acl.into_iter().map(Acl::into_owned).collect(), stat))
}

fn texts(list: Vec<Text<'_>>) -> Vec<String> {
    list.into_iter().map(owned).collect()
}

fn owned(text: Text<'_>) -> String {
    text.into_inner().unwrap_or_default().into_owned()
}
