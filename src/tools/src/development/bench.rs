//! `ferrokeeper bench`: gives the load generator the connection options that all tools share.

use clap::Args;
use ferrokeeper_bench::{Load, Server};

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result};
use crate::common::remote::RemoteArgs;

#[derive(Debug, PartialEq, Args)]
#[command(after_help = "Example: ferrokeeper bench get --server zk1:2181 --depth 20")]
pub struct BenchArgs {
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(arguments: &BenchArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    let mut load = arguments.load.clone();
    if let Some(chroot) = &remote.servers.chroot {
        load.move_below(chroot).map_err(Error::wrong)?;
    }

    let mut servers = Vec::new();
    for address in remote.addresses() {
        let mut server = Server::new(&address.to_string(), &remote.auth).map_err(Error::failed)?;
        if let Some(tls) = remote.given_tls.clone() {
            server.secure_with(move |tcp| tls.blocking(tcp, &address.host));
        }
        servers.push(server);
    }

    let done = ferrokeeper_bench::run(&load, &servers, remote.output.is_json());
    done.map_err(|error| Error::failed(format!("{error:#}")))
}
