//! Every other member of a recovery: takes the decision from a running member, the **source**.
//!
//! The member's data moves into the quarantine, and `version-2` keeps only a record with the
//! source's identity. With that record the member counts as lost, so it elects nobody but a member
//! that has the history.

use std::fmt;

use base::ids::ServerId;
use config::Config;
use proto::additions::identity::Identity;
use proto::membership::address::listen_address;
use proto::membership::{HostText, ListenAddress, Membership};
use server::storage_config;
use storage::quarantine::{self, Reason};

use super::verdict::{JoinVerdict, Member, Response, Survey, judge_join};
use super::{Step, classify, lists};
use crate::common::arguments::advice_on_flags;
use crate::common::error::{Error, Result, bail};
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

    /// Returns the host, and the member that runs there.
    pub(super) fn ask(&self, config: &Config, own: ServerId) -> Result<(String, Member)> {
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

        // The key stores and the JAAS file may be root's.
        let ask = || server::members::ask_at(config, own, address.clone()).map_err(Error::failed);
        match classify(as_root(ask)?) {
            Response::Report(member) => Ok((self.host.clone(), *member)),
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

pub(super) struct Joining<'a> {
    config: &'a Config,
    /// This server and the source.
    survey: Survey,
    source: ServerId,
    /// The ensemble whose history replaces this server's. `None` if only the list is outdated.
    identity: Option<Identity>,
    members: Membership,
    /// The members whose lines in `members` differ from the source's.
    differing: Vec<ServerId>,
}

/// `host` is where the source has responded, if the operator has named it.
pub(super) fn propose<'a>(
    config: &'a Config,
    own: Member,
    source: Member,
    host: Option<&str>,
    is_forced: bool,
) -> Result<Step<'a>> {
    let members = lists::adopt(&source, &own, config.reconfig_enabled, host);
    let differing = lists::differing_addresses(&members, &source.list);
    let verdict = judge_join(&own, &source, is_forced);

    let id = source.id;
    let survey = Survey {
        own,
        others: vec![(id, Response::Report(Box::new(source)))],
    };
    let identity = match verdict {
        JoinVerdict::Refuse(why) => bail!("{survey}refused: {why}"),
        JoinVerdict::KeepHistory if members.has_same_members(&config.membership) => {
            return Ok(Step::None { source: id });
        }
        JoinVerdict::KeepHistory => None,
        JoinVerdict::Join(identity) => Some(identity),
    };

    Ok(Step::Join(Box::new(Joining {
        config,
        survey,
        source: id,
        identity,
        members,
        differing,
    })))
}

impl Joining<'_> {
    /// Returns what the operator does next.
    pub(super) fn execute(self) -> Result<String> {
        let _locks = data::lock_to_empty(self.config)?;
        replace_history(self.config, Some(&self.members), || {
            self.identity
                .map_or(Ok(()), |identity| self.empty(identity))
        })?;
        Ok("joined: now start this server".to_owned())
    }

    fn empty(&self, ensemble: Identity) -> Result<()> {
        let storage = storage_config(self.config);

        if quarantine::has_files_to_copy(&storage) {
            let why = format!(
                "the operator has let this member join server {}",
                self.source
            );
            quarantine::make_copy(&storage, Reason::BeforeJoin, &why)?;
        }

        let record = zab::recovery::joined(ensemble, self.source);
        Ok(quarantine::replace_by_record(&storage, &record)?)
    }
}

impl fmt::Display for Joining<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = self.source;
        writeln!(f, "{}\nThis server will join server {source}.", self.survey)?;
        if self.identity.is_none() {
            writeln!(
                f,
                "Both have the same history, so this server keeps its data."
            )?;
        } else if !self.survey.own.history.is_unused {
            writeln!(
                f,
                "Lost: whatever this server has and server {source} lacks. The present files will be kept in the \
                 quarantine."
            )?;
        }

        write!(f, "The members will be:\n{}", quoted(&self.members))?;
        if !self.differing.is_empty() {
            writeln!(
                f,
                "Warning: server {source} has other addresses for these members, and this server keeps its own: {}. \
                 If they are outdated, correct them before you start this server.",
                ServerId::list(self.differing.iter().copied())
            )?;
        }
        Ok(())
    }
}
