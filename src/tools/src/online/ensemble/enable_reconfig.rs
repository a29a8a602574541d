//! Tells the operator how to turn reconfiguration on with one rolling restart, including a super
//! user.

use base::ids::ServerId;
use datatree::auth::digest::{self, Algorithm};
use serde_json::json;

use super::change::{Ensemble, may_reconfigure};
use crate::common::error::{Error, Result};
use crate::common::password::random_password;

pub(super) const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest";

/// The command's error, with the steps. They do not go to stdout, which may be the new member's
/// zoo.cfg.
pub(super) fn instruct(ensemble: &Ensemble<'_>) -> Error {
    // Java members may not tell the setting.
    let mut order = ensemble
        .ids(|report| report.is_none_or(|report| report.member.reconfig_enabled != Some(true)));
    order.sort_by_key(|id| Some(*id) == ensemble.leader());

    let steps =
        steps(ensemble, &order).unwrap_or_else(|error| format!("cannot show the steps: {error}"));
    Error::failed(format!(
        "nothing was changed, because reconfiguration is off, or not known to be on, at these members: {}\n{steps}",
        ServerId::list(order.into_iter())
    ))
}

/// Returns the steps that enable reconfiguration, with a super user's digest if the tool's session
/// lacks the right to reconfigure. With `--output json` the steps are data, and are printed here.
fn steps(ensemble: &Ensemble<'_>, order: &[ServerId]) -> Result<String> {
    let mut settings = "reconfigEnabled=true\nstandaloneEnabled=false\n".to_owned();
    let mut notes = String::new();
    let mut new_credentials = None;

    let session = ensemble.session(|member| !member.is_java());
    if !matches!(session.and_then(|at| may_reconfigure(&at)), Ok(true)) {
        let credentials = match ensemble.remote.digest_credentials().next() {
            Some(given) => given,
            None => new_credentials
                .insert(format!("super:{}", random_password()?))
                .as_str(),
        };
        let digest = digest::id_of(Algorithm::Sha1, credentials);
        settings += &format!("{SUPER_DIGEST}={digest}\n");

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

    let text = format!(
        "# 1. Add these lines to zoo.cfg on those members, and let the server write to that file's directory:\n\
         {settings}{notes}\
         # 2. Restart the members one at a time, in the order {}. After each, run `ferrokeeper ensemble --wait 5m`.\n\
         # 3. Run this command again.",
        ServerId::list(order.iter().copied())
    );
    if !ensemble.remote.output.is_json() {
        return Ok(text);
    }

    let json = json!({
        "reconfig_enabled": false,
        "settings": settings,
        "auth": new_credentials.map(|new| format!("digest:{new}")),
        "restart_order": order,
    });
    ensemble.remote.output.print(&text, &json)?;
    Ok("the settings and the order of restarts are on standard output".to_owned())
}
