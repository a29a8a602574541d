//! The load generator: runs one workload against a server that speaks the ZooKeeper client
//! protocol, and measures it. Exits with an error if a reply was wrong or no operation completed.

mod churn;
mod client;
pub mod conn;
mod engine;
mod fanout;
mod idle;
mod lock;
pub mod poller;
mod process;
mod progress;
mod report;
mod requests;
mod server;
mod tracepoint;
mod tree_shape;
pub mod wire;

use std::fs;
use std::num::ParseIntError;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use client::Client;
use engine::Limits;
pub use engine::SCRATCH_BYTES;
use progress::{Progress, print};
use report::Meter;
pub use requests::random_data;
use requests::{Fill, Multi, Numbered, ReadWrite, ReadWriteFilled, Repeated, create_numbered};
pub use server::{Server, address};
use tracepoint::Tracepoint;
use wire::op;

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Kind {
    /// getData of random nodes
    Get,
    /// exists of random nodes
    Exists,
    /// getChildren of one node with --nodes children (default 100)
    Children,
    /// sync with the leader
    Sync,
    /// setData of random nodes
    Set,
    /// create of new nodes
    Create,
    /// delete of --ops nodes made before (default 100000)
    Delete,
    /// multi of --batch setData (default 10)
    Multi,
    /// getData and setData, --reads percent of getData
    Mixed,
    /// persistent watches of --connections sessions on one node; --depth changes under way
    Watch,
    /// the classic lock recipe with --connections contenders
    Lock,
    /// open and close sessions, --connections at a time
    Churn,
    /// hold --connections idle sessions
    Idle,
    /// create --nodes nodes of depth 4, in multis of --batch (default 1: plain create)
    Fill,
    /// setData of random nodes that `fill --nodes N` made
    SetFilled,
    /// getData and setData of those nodes, --reads percent of getData
    MixedFilled,
    /// remove everything that an interrupted run left
    Clean,
}

impl Kind {
    fn unit(self) -> &'static str {
        match self {
            Kind::Multi => "multis",
            Kind::Watch => "notifications",
            Kind::Lock => "acquisitions",
            Kind::Churn => "sessions",
            Kind::Idle => "pings",
            Kind::Fill => "znodes",
            _ => "ops",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Load {
    kind: Kind,
    /// The connections go to each server in turn
    #[arg(long, short, default_value_t = 50)]
    connections: usize,
    /// Requests under way on a connection (closed loop)
    #[arg(long, short, default_value_t = 1)]
    depth: usize,
    /// Requests per second over all connections: open loop, latency from the time a request should
    /// have left
    #[arg(long)]
    rate: Option<f64>,
    /// Never sleep while replies are due: at depth 1 a latency is the server's then, without the
    /// generator's own wake-up. Takes a whole core
    #[arg(long)]
    poll: bool,
    /// Bytes of data in a node
    #[arg(long, default_value_t = 100)]
    size: usize,
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Stop after so many measured operations
    #[arg(long)]
    ops: Option<u64>,
    /// Seconds of the same work before the measurement
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
    #[arg(long)]
    nodes: Option<u64>,
    #[arg(long, default_value_t = 90)]
    reads: u64,
    #[arg(long)]
    batch: Option<u64>,
    /// The node under which everything happens; removed afterwards. `fill` and `*-filled` always
    /// use /zkload-fill0
    #[arg(long, default_value = "/zkload")]
    root: String,
    /// Leave the nodes
    #[arg(long)]
    no_cleanup: bool,
    #[arg(long, default_value = "30000", value_parser = milliseconds)]
    session_timeout: Duration,
    /// The server's process, or all of them with commas: reports CPU time, wake-ups and memory, in
    /// sum
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    /// Also count a tracepoint in --pid, such as syscalls=raw_syscalls:sys_enter. Needs root, and
    /// slows the server
    #[arg(long, value_name = "NAME=GROUP:EVENT", requires = "pid")]
    count: Vec<Tracepoint>,
    /// Write the figures as JSON to this file, `-` for the standard output
    #[arg(long)]
    json: Option<String>,
}

impl Load {
    /// Applies a chroot.
    pub fn move_below(&mut self, chroot: &str) -> Result<()> {
        ensure!(
            !matches!(
                self.kind,
                Kind::Fill | Kind::SetFilled | Kind::MixedFilled | Kind::Clean
            ),
            "this workload has fixed paths: leave out the chroot"
        );
        self.root.insert_str(0, chroot);
        Ok(())
    }
}

fn milliseconds(text: &str) -> Result<Duration, ParseIntError> {
    Ok(Duration::from_millis(text.parse::<i32>()?.max(0) as u64))
}

/// Runs the workload and prints the result. `is_json` stands for `--json -`.
pub fn run(args: &Load, servers: &[Server], is_json: bool) -> Result<()> {
    ensure!(
        args.connections > 0 && args.depth > 0,
        "--connections and --depth must be at least 1"
    );
    ensure!(args.nodes != Some(0), "--nodes must be at least 1");
    ensure!(args.rate.is_none_or(|r| r > 0.0), "--rate must be above 0");

    poller::raise_descriptor_limit(args.connections as u64 + 50)?;
    if args.kind == Kind::Clean {
        return clean(args, servers, &[&args.root, tree_shape::FILL_ROOT]);
    }

    let json = args.json.as_deref().or(is_json.then_some("-"));
    // A script may read the pipes only at the end.
    let is_quiet = json == Some("-");
    let progress = Progress::new(args.kind.unit(), is_quiet);
    let mut meter = Meter::new(&args.pid, &args.count, progress)?;
    measure(args, servers, &mut meter).inspect_err(|_| meter.progress.abort())?;

    let work = args
        .kind
        .to_possible_value()
        .context("every work has a name")?;
    let work = work.get_name();
    if is_quiet {
        eprintln!("{}", meter.text(work, args));
        print(meter.json(work, args));
    } else {
        print(meter.text(work, args));
        if let Some(path) = json {
            fs::write(path, meter.json(work, args) + "\n")
                .with_context(|| format!("cannot write {path}"))?;
        }
    }

    meter.check(work)
}

fn clean(args: &Load, servers: &[Server], roots: &[&str]) -> Result<()> {
    let mut client = Client::open(servers, args.session_timeout)?;
    for root in roots {
        client.purge(root)?;
    }
    client.close()
}

fn measure(args: &Load, servers: &[Server], meter: &mut Meter) -> Result<()> {
    let duration = |seconds: f64| Duration::from_nanos((seconds * 1e9) as u64);
    let mut limits = Limits {
        servers: servers.to_vec(),
        connections: args.connections,
        depth: args.depth,
        rate: args.rate,
        poll: args.poll,
        warmup: duration(args.warmup),
        measured: Some(duration(args.seconds)),
        ops: args.ops,
        session_timeout: args.session_timeout,
    };

    let root = args.root.as_str();
    let data = random_data(args.size);
    let own_root = !matches!(
        args.kind,
        Kind::Sync | Kind::Churn | Kind::Idle | Kind::Fill | Kind::SetFilled | Kind::MixedFilled
    );
    if own_root {
        clean(args, servers, &[root])?;
    }

    let nodes = args.nodes.unwrap_or(1000);
    let reads = match args.kind {
        Kind::Mixed | Kind::MixedFilled => args.reads,
        Kind::Set | Kind::SetFilled => 0,
        _ => 100,
    };

    match args.kind {
        Kind::Get | Kind::Exists | Kind::Set | Kind::Mixed => {
            create_numbered(&limits, root, nodes, &data)?;
            let read_op = if args.kind == Kind::Exists {
                op::EXISTS
            } else {
                op::GET_DATA
            };
            engine::run(
                &limits,
                ReadWrite::new(root, read_op, reads, nodes, &data),
                meter,
            )
        }
        Kind::Children => {
            let work = Repeated::children(&limits, root, args.nodes.unwrap_or(100))?;
            engine::run(&limits, work, meter)
        }
        Kind::Sync => engine::run(&limits, Repeated::sync(), meter),
        Kind::Create => engine::run(&limits, Numbered::create(&limits, root, &data)?, meter),
        Kind::Delete => {
            let work = Numbered::delete(&limits, root, args.ops.unwrap_or(100_000), &data)?;
            // Every node can be deleted only once, so there is no warm-up.
            limits.warmup = Duration::ZERO;
            limits.measured = None;
            limits.ops = None;
            engine::run(&limits, work, meter)
        }
        Kind::Multi => {
            let batch = args.batch.unwrap_or(10);
            ensure!(
                (1..=nodes).contains(&batch),
                "--batch must be from 1 to --nodes"
            );
            create_numbered(&limits, root, nodes, &data)?;
            engine::run(&limits, Multi::new(root, batch, nodes, &data), meter)
        }
        Kind::Watch => fanout::run(&limits, root, &data, meter),
        Kind::Lock => lock::run(&limits, root, meter),
        Kind::Churn => {
            // Reports an unreachable server or wrong credentials, which would look like a closed
            // connection.
            Client::open(servers, args.session_timeout)?.close()?;
            churn::run(&limits, meter)
        }
        Kind::Idle => {
            limits.ops = None;
            idle::run(&limits, meter)
        }
        Kind::Fill => {
            let nodes = args.nodes.context("fill needs --nodes")?;
            let work = Fill::prepare(&limits, nodes, args.batch.unwrap_or(1), args.size)?;
            limits.warmup = Duration::ZERO;
            limits.measured = None;
            engine::run(&limits, work, meter)
        }
        Kind::SetFilled | Kind::MixedFilled => {
            let nodes = args
                .nodes
                .context("this workload needs the --nodes of the fill")?;
            engine::run(&limits, ReadWriteFilled::new(reads, nodes, data), meter)
        }
        Kind::Clean => bail!("handled before"),
    }?;

    if own_root && !args.no_cleanup {
        clean(args, servers, &[root])?;
    } else if args.kind == Kind::Fill && !args.no_cleanup {
        clean(args, servers, &[tree_shape::FILL_ROOT])?;
    }
    Ok(())
}
