//! `--join`: makes this member a part of the ensemble of a running member, the source.
//!
//! The member takes the source's list of members. It keeps its data only if that is provably a
//! prefix of the source's history. Otherwise the files move into the quarantine, and `version-2`
//! keeps only a record with the source's identity. With that record the member counts as lost, so
//! it elects nobody but a member that has the history.

use std::fmt;

use base::ids::ServerId;
use config::Config;
use proto::additions::identity::Identity;
use proto::additions::timeline::Timeline;
use proto::membership::address::listen_address;
use proto::membership::{HostText, ListenAddress, Membership};
use quorum::recovery::written_at;
use server::storage_config;
use storage::quarantine::{self, Reason};
use storage::view::View;
use storage::{Locks, StorageError};

use super::verdict::{JoinVerdict, Member, Relation, Response, judge_join};
use super::{Options, Server, classify, lists, own_member};
use crate::common::arguments::advice_on_flags;
use crate::common::error::{Error, Result, bail};
use crate::common::progress::Progress;
use crate::common::text::count;
use crate::files::common::data;
use crate::files::common::members::{quoted, replace_history};
use crate::files::common::owner::as_root;

/// The argument of `--join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    host: String,
    election_port: Option<u16>,
}

impl Source {
    pub(super) fn parse(text: &str) -> Result<Source, &'static str> {
        match listen_address(text) {
            Some(ListenAddress { host: None, .. }) => Err("name a host, as zk1 or zk1:3888"),
            Some(ListenAddress {
                host: Some(host),
                port,
            }) => Ok(Source {
                host,
                election_port: Some(port),
            }),
            None => Ok(Source {
                host: text.trim_matches(['[', ']']).to_owned(),
                election_port: None,
            }),
        }
    }

    /// Asks the source for its report. Without a given port, the election port is that of another
    /// member's line with this host, or else this server's own.
    fn ask(&self, config: &Config, own: ServerId) -> Result<Member> {
        let others = config
            .membership
            .servers
            .values()
            .filter(|line| line.id != own);
        let listed = others
            .flat_map(|line| &line.addresses)
            .filter(|address| address.host == self.host);
        let like_own = config
            .own_line()
            .into_iter()
            .flat_map(|line| &line.addresses);
        let usual_port = listed
            .chain(like_own)
            .map(|address| address.election_port)
            .next();
        let Some(port) = self.election_port.or(usual_port) else {
            bail!(
                "name the election port too, as in --join {}:3888",
                HostText(&self.host)
            );
        };
        let address = format!("{}:{port}", HostText(&self.host));

        match ask_at(config, own, address.clone())? {
            Response::Report(member) => Ok(*member),
            Response::Opaque(why) => bail!(
                "refused: {address} sends no report ({why}). Name the election port of a member that runs Ferrokeeper, \
                 and has the same TLS and SASL settings between members as this one. {}",
                advice_on_flags(config)
            ),
            Response::Unreachable(why) => bail!(
                "refused: {address} is unreachable ({why}). Check the host and the election port. Start that member, \
                 and repeat this command once it has loaded its data"
            ),
        }
    }
}

fn ask_at(config: &Config, own: ServerId, address: String) -> Result<Response> {
    // The key stores and the JAAS file may be root's.
    let ask = || server::members::ask_at(config, own, address).map_err(Error::failed);
    as_root(ask).map(classify)
}

/// A checked plan to join the source's ensemble.
pub(super) struct Joining<'a> {
    config: &'a Config,
    sides: Sides,
    data: Data,
    members: Membership,
}

/// This server and the source. `Display` shows both, for an operator who has to judge which is
/// right.
struct Sides {
    own: Member,
    /// Why this server's files cannot be read at all.
    unreadable: Option<String>,
    source: Member,
}

/// What becomes of this server's data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    /// The data is a prefix of the source's history.
    Stays,
    /// This server has joined the source before, and still waits for the data. A copy of its empty
    /// files would take the name of the copy that has the old data.
    IsAwaited,
    /// The files move into the quarantine.
    IsGivenUp,
}

/// Compares this server's files with the source's report, and decides the list of members and what
/// becomes of the data. Changes nothing.
pub(super) fn propose<'a>(
    config: &'a Config,
    id: ServerId,
    source: &Source,
    options: &Options,
    server: Server,
) -> Result<Joining<'a>> {
    // The files come first: the source goes on writing, and must not be behind by the time that
    // they take to read.
    let (own, unreadable) = read_own(config, id, server)?;
    let host = source.host.as_str();
    let mut source = source.ask(config, id)?;

    if options.will_be_listed
        && let Some(line) = config.own_line()
    {
        let servers = &mut source.list.servers;
        servers.entry(id).or_insert_with(|| line.clone());
    }
    let members = lists::adopt(&source, &own, config.reconfig_enabled, Some(host));
    let verdict = judge_join(&own, &source, options.force);

    let sides = Sides {
        own,
        unreadable,
        source,
    };
    let record = &sides.own.history.record;
    let has_joined = record.standing.awaits() == Some(sides.source.id)
        && record.identity == sides.identity()
        && sides.own.history.is_unused;
    let data = match verdict {
        JoinVerdict::Refuse(why) => bail!("{sides}refused: {why}"),
        JoinVerdict::KeepData => Data::Stays,
        // A server that has joined writes empty files when it starts. Before that start, the join
        // is simply done again.
        JoinVerdict::GiveUpData if has_joined && storage::is_any_there(&storage_config(config)) => {
            Data::IsAwaited
        }
        JoinVerdict::GiveUpData => Data::IsGivenUp,
    };

    Ok(Joining {
        config,
        sides,
        data,
        members,
    })
}

/// What this server has, by its files. Also returns why those cannot be read, if so.
fn read_own(config: &Config, id: ServerId, server: Server) -> Result<(Member, Option<String>)> {
    let files = storage_config(config);
    if !storage::is_any_there(&files) {
        return Ok((own_member(config, id, None), None));
    }

    let read = || {
        let progress = Progress::new("checking the files", 0);
        let view = View::open_or_salvage(&files)?;
        drop(progress);

        let mut own = own_member(config, id, Some(&view));
        // A second tree might not fit into the memory beside the server.
        if server == Server::MayRun
            && let Some(running) = ask_own_server(config, id)
        {
            own.znodes = running.znodes;
            own.history.written_at = running.history.written_at;
        } else {
            let tree = data::last_tree(&view)?;
            own.znodes = Some(tree.node_count() as u64);
            own.history.written_at = written_at(&view.log, || &tree);
        }

        // What a standalone server has logged is another history, whatever its zxids are.
        let history = &mut own.history;
        history.record = zab::identity::start_as_member(&history.record, history.last);
        if view.is_changed_by_others() {
            history.record.timeline = Timeline::default();
        }
        Ok(own)
    };

    match read() {
        Ok(own) => Ok((own, None)),
        // The quarantine would not get the files of a format that this release does not know.
        Err(
            error @ Error::Storage(
                StorageError::OlderFormat { .. } | StorageError::NewerFormat { .. },
            ),
        ) => Err(error),
        Err(error) => {
            let mut own = own_member(config, id, None);
            own.history.is_unused = false;
            own.history.is_damaged = true;
            Ok((own, Some(error.to_string())))
        }
    }
}

/// The report of this member's server, if that runs on its files.
fn ask_own_server(config: &Config, id: ServerId) -> Option<Member> {
    let address = config.own_line()?.addresses.first()?.election();
    match ask_at(config, id, address).ok()? {
        Response::Report(member) if member.id == id && !member.history.is_damaged => Some(*member),
        _ => None,
    }
}

impl Joining<'_> {
    pub(super) fn changes_nothing(&self) -> bool {
        // A member learns a higher version from its leader.
        let present = &self.config.membership;
        let has_list =
            present.has_same_members(&self.members) && present.version <= self.members.version;
        has_list && self.data != Data::IsGivenUp
    }

    /// Stores the list of members, and moves the data into the quarantine if the plan says so.
    /// Returns what the operator does next.
    pub(super) fn execute(self, locks: &Locks) -> Result<String> {
        if self.changes_nothing() {
            return Ok("nothing was changed: now start this server".to_owned());
        }

        data::lock_to_empty(self.config, locks)?;
        replace_history(self.config, Some(&self.members), || match self.data {
            Data::Stays | Data::IsAwaited => Ok(()),
            Data::IsGivenUp => self.give_up_data(),
        })?;
        Ok("joined: now start this server".to_owned())
    }

    fn give_up_data(&self) -> Result<()> {
        let storage = storage_config(self.config);
        let source = self.sides.source.id;

        if quarantine::has_files_to_copy(&storage) {
            let why = format!("the operator has let this member join server {source}");
            quarantine::make_copy(&storage, Reason::BeforeJoin, &why)?;
        }

        let record = zab::recovery::joined(self.sides.identity(), source);
        Ok(quarantine::replace_by_record(&storage, &record)?)
    }
}

impl Sides {
    /// The identity of the ensemble to join.
    fn identity(&self) -> Option<Identity> {
        self.source.history.record.identity
    }
}

impl fmt::Display for Sides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sides { own, source, .. } = self;
        let own_data = match &self.unreadable {
            Some(why) => format!("files that cannot be read ({why})"),
            None => describe(own),
        };
        writeln!(f, "server {} (this one): {own_data}", own.id)?;
        writeln!(f, "server {}: {}", source.id, describe(source))?;
        if own.history.is_unused {
            return Ok(());
        }

        let id = source.id;
        match own.relation(source) {
            Relation::Same => writeln!(f, "Both have the data of the same ensemble."),
            Relation::Continued => writeln!(
                f,
                "Server {id} continues this server's ensemble, after a recovery or a standalone run."
            ),
            Relation::Branch => writeln!(
                f,
                "Server {id} is on another branch of the history, so the zxids do not tell which data is newer."
            ),
            Relation::Foreign => writeln!(
                f,
                "Server {id} has the data of another ensemble, so the zxids do not tell which data is newer."
            ),
            Relation::Unknown => writeln!(
                f,
                "It is unknown whether both have the data of the same ensemble. That is normal after a restore, or if the \
                 leader ran Java."
            ),
        }
    }
}

/// The size and the age of a member's tree.
fn describe(member: &Member) -> String {
    let history = &member.history;
    if history.is_unused {
        return "empty".to_owned();
    }

    let state = if history.is_damaged {
        "damaged files, with "
    } else if history.record.is_recovering {
        "recovered, with "
    } else {
        ""
    };
    let size = member
        .znodes
        .map_or("data".to_owned(), |znodes| count(znodes, "znode"));
    let time = history
        .written_at
        .map_or("an unknown time".to_owned(), |time| time.to_string());
    format!(
        "{state}{size} up to zxid {}, last written at {time}",
        history.last
    )
}

impl fmt::Display for Joining<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sides { own, source, .. } = &self.sides;
        let id = source.id;
        writeln!(f, "{}\nThis server will join server {id}.", self.sides)?;
        match self.data {
            Data::Stays => writeln!(
                f,
                "This server keeps its data and its vote, because server {id} has all of that data."
            )?,
            Data::IsGivenUp if !own.history.is_unused => writeln!(
                f,
                "This server gives up its data, and votes again once it has that of server {id}.\n\
                 Lost: whatever this server has and server {id} lacks. The present files will be kept in the \
                 quarantine."
            )?,
            Data::IsAwaited => writeln!(
                f,
                "This server has joined server {id} already, and still waits for the data."
            )?,
            Data::IsGivenUp => {}
        }

        write!(f, "The members will be:\n{}", quoted(&self.members))?;
        let differing = lists::differing_addresses(&self.members, &source.list);
        if !differing.is_empty() {
            writeln!(
                f,
                "Warning: server {id} has other addresses for these members, and this server keeps its own: {}. \
                 If they are outdated, correct them before you start this server.",
                ServerId::list(differing.into_iter())
            )?;
        }
        Ok(())
    }
}
