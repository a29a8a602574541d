//! Tells the operator how to turn reconfiguration on with one rolling restart, including a super user.

use std::fs::File;
use std::io::{self, Read};

use base::json::Json;
use datatree::auth::digest::{self, Algorithm};

use super::change::{Ensemble, list, may_reconfigure};
use crate::Stopped;

pub(super) const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest";

/// Prints the instructions, and returns the command's error.
pub(super) fn instruct(ensemble: &Ensemble<'_>) -> Stopped {
    match print(ensemble) {
        Ok(()) => Stopped::failed(
            "nothing was changed, because reconfiguration is off: follow the printed steps",
        ),
        Err(error) => Stopped::failed(format!(
            "reconfiguration is off, and the instructions cannot be printed: {error}"
        )),
    }
}

fn print(ensemble: &Ensemble<'_>) -> io::Result<()> {
    let mut settings = "reconfigEnabled=true\nstandaloneEnabled=false\n".to_owned();
    let mut notes = String::new();
    let mut new_credentials = None;
    let session = ensemble.session(|member| !member.is_java());
    if !session
        .and_then(|client| may_reconfigure(&client))
        .unwrap_or(false)
    {
        let credentials = match ensemble.remote.digest_credentials().next() {
            Some(given) => given,
            None => new_credentials
                .insert(format!("super:{}", random_password()?))
                .as_str(),
        };
        settings += &format!(
            "{SUPER_DIGEST}={}\n",
            digest::id_of(Algorithm::Sha1, credentials)
        );
        notes += &match &new_credentials {
            Some(new) => format!(
                "# The digest is that of a new password. Store the password safely, and give it to the tools:\n\
                 #   export FERROKEEPER_AUTH=digest:{new}\n"
            ),
            None => {
                "# The digest is that of the password in --auth or FERROKEEPER_AUTH.\n".to_owned()
            }
        };
        notes += "# Leave the digest out if the members have one whose password you know. With a digestAlg other than \
                  SHA1,\n# use `ferrokeeper digest --algorithm`.\n";
    }
    let mut order: Vec<_> = ensemble
        .survey
        .members
        .iter()
        .filter_map(|member| member.id)
        .collect();
    order.sort_by_key(|id| Some(*id) == ensemble.leader());
    let text = format!(
        "# 1. Add these lines to zoo.cfg on every member, and let the server write to that file's directory:\n\
         {settings}{notes}\
         # 2. Restart the members one at a time, in the order {}. After each, run `ferrokeeper ensemble --wait 5m`.\n\
         # 3. Run this command again.",
        list(order.iter().copied())
    );
    let order: Vec<Json> = order.iter().map(|id| id.0.into()).collect();
    let json = Json::object([
        ("reconfig_enabled", false.into()),
        ("settings", settings.into()),
        (
            "auth",
            new_credentials.map(|new| format!("digest:{new}")).into(),
        ),
        ("restart_order", order.into()),
    ]);
    ensemble.print(&text, &json)
}

fn random_password() -> io::Result<String> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}
