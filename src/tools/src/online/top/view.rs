//! Merges the samples of all members into rates of clients, hosts and paths, and formats them. No
//! I/O.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;

use admin::diagnoses::clients::ClientRow;
use base::ids::ServerId;
use clap::ValueEnum;
use serde_json::{Value, json};
use telemetry::hot_paths::HotPath;

use super::sample::Sample;
use crate::common::text::{Table, cell, escaped};

/// The width at which a client's user names are truncated. A client chooses the length of its
/// names.
const USERS_CHARS_MAX: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Order {
    Requests,
    Watches,
    Ephemerals,
}

#[derive(Default)]
pub(super) struct View {
    members: usize,
    measured_members: usize,
    total: Load,
    clients: Vec<ClientLoad>,
    hosts: Vec<(String, Load)>,
    paths: Vec<HotPath>,
    warnings: Vec<String>,
}

struct ClientLoad {
    server: Option<ServerId>,
    connection: ClientRow,
    load: Load,
}

/// The load of one connection or of several.
#[derive(Clone, Copy, Default)]
struct Load {
    connections: usize,
    requests_per_s: f64,
    /// `None` if only Java members have these connections.
    watches: Option<usize>,
    ephemerals: Option<usize>,
}

impl Load {
    fn add(&mut self, other: Load) {
        let sum = |a: Option<usize>, b| a.into_iter().chain(b).reduce(usize::saturating_add);
        self.connections += other.connections;
        self.requests_per_s += other.requests_per_s;
        self.watches = sum(self.watches, other.watches);
        self.ephemerals = sum(self.ephemerals, other.ephemerals);
    }

    fn by(&self, order: Order) -> f64 {
        match order {
            Order::Requests => self.requests_per_s,
            Order::Watches => self.watches.unwrap_or(0) as f64,
            Order::Ephemerals => self.ephemerals.unwrap_or(0) as f64,
        }
    }

    fn json(&self, mut object: Value) -> Value {
        object["requests_per_second"] = rounded(self.requests_per_s);
        object["watches"] = json!(self.watches);
        object["ephemerals"] = json!(self.ephemerals);
        object
    }
}

impl View {
    pub(crate) fn new(members: usize, warnings: Vec<String>) -> View {
        View {
            members,
            warnings,
            ..View::default()
        }
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Adds what happened at one member between two samples.
    pub(crate) fn add(&mut self, before: &Sample, now: &Sample) {
        let seconds = (now.at - before.at).as_secs_f64();
        let mut total_by_paths = self.total.requests_per_s;
        let earlier = before.connections.iter();
        let earlier: HashMap<_, _> = earlier
            .map(|known| ((&known.address, &known.id), known.received))
            .collect();

        for connection in &now.connections {
            let requests = match earlier.get(&(&connection.address, &connection.id)) {
                Some(&earlier) if earlier <= connection.received => connection.received - earlier,
                // The connection may be old, and would seem to have sent all its requests just now.
                None if !before.is_complete => continue,
                // The connection is new, or `crst` has reset its counter.
                _ => connection.received,
            };

            let load = Load {
                connections: 1,
                requests_per_s: requests as f64 / seconds,
                watches: (!now.is_java).then_some(connection.watches),
                ephemerals: (!now.is_java).then_some(connection.ephemerals),
            };
            self.total.add(load);
            self.clients.push(ClientLoad {
                server: now.server,
                connection: connection.clone(),
                load,
            });
        }

        for path in &now.paths {
            total_by_paths += path.reads_per_s + path.writes_per_s;
            if let Some(known) = self.paths.iter_mut().find(|row| row.path == path.path) {
                known.reads_per_s += path.reads_per_s;
                known.writes_per_s += path.writes_per_s;
            } else {
                self.paths.push(path.clone());
            }
        }

        // Only the paths have the requests of connections that have closed meanwhile.
        self.total.requests_per_s = self.total.requests_per_s.max(total_by_paths);
        self.measured_members += 1;
    }

    /// Sums the clients up by host, and keeps the first rows of each table. Call once, after the
    /// last `add`.
    pub(crate) fn rank(&mut self, order: Order, rows: usize) {
        let mut hosts = BTreeMap::<String, Load>::new();
        for client in &self.clients {
            let host = host_of(&client.connection.address);
            hosts.entry(host).or_default().add(client.load);
        }
        self.hosts = hosts.into_iter().collect();

        keep_largest(&mut self.clients, rows, |client| client.load.by(order));
        keep_largest(&mut self.hosts, rows, |(_, load)| load.by(order));
        keep_largest(&mut self.paths, rows, |path| {
            path.reads_per_s + path.writes_per_s
        });
    }

    /// Returns the warnings as whole lines, escaped for a terminal.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let warnings = self.warnings.iter();
        warnings.map(|text| format!("warning: {}\n", escaped(text)))
    }

    pub(crate) fn json(&self) -> Value {
        let clients = self.clients.iter().map(|client| {
            let connection = &client.connection;
            let object = json!({
                "address": connection.address,
                "server": client.server,
                "session": connection.id,
                "users": connection.users.as_deref().unwrap_or_default(),
                "queued": connection.queued,
            });
            client.load.json(object)
        });

        let host = |(host, load): &(String, Load)| {
            load.json(json!({ "host": host, "connections": load.connections }))
        };
        let paths = self.paths.iter().map(|path| {
            json!({
                "path": path.path,
                "reads_per_second": rounded(path.reads_per_s),
                "writes_per_second": rounded(path.writes_per_s),
            })
        });

        let totals = json!({
            "known_members": self.members,
            "measured_members": self.measured_members,
            "connections": self.total.connections,
        });
        let mut all = self.total.json(totals);
        all["clients"] = clients.collect();
        all["hosts"] = self.hosts.iter().map(host).collect();
        all["paths"] = paths.collect();
        all["warnings"] = json!(self.warnings);
        all
    }

    fn client_table(&self) -> Table {
        let mut table = Table::new(&[
            ">REQ/S",
            "CLIENT",
            "SERVER",
            "SESSION",
            ">QUEUED",
            ">WATCHES",
            ">EPHEMERALS",
            "USER",
        ]);

        for client in &self.clients {
            let connection = &client.connection;
            let load = client.load;
            table.row(vec![
                rate(load.requests_per_s),
                connection.address.clone(),
                cell(client.server),
                connection.id.clone(),
                connection.queued.to_string(),
                cell(load.watches),
                cell(load.ephemerals),
                users(connection.users.as_deref().unwrap_or_default()),
            ]);
        }
        table
    }

    fn host_table(&self) -> Table {
        let mut table = Table::new(&[">REQ/S", "HOST", ">CLIENTS", ">WATCHES", ">EPHEMERALS"]);
        for (host, load) in &self.hosts {
            table.row(vec![
                rate(load.requests_per_s),
                host.clone(),
                load.connections.to_string(),
                cell(load.watches),
                cell(load.ephemerals),
            ]);
        }
        table
    }

    fn path_table(&self) -> Table {
        let mut table = Table::new(&[">READS/S", ">WRITES/S", "PATH"]);
        for path in &self.paths {
            let reads = rate(path.reads_per_s);
            let writes = rate(path.writes_per_s);
            table.row(vec![reads, writes, path.path.to_string()]);
        }
        table
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Requests/s: {}  Clients: {}  Members: {} of {}",
            rate(self.total.requests_per_s),
            self.total.connections,
            self.measured_members,
            self.members
        )?;
        let tables = [self.client_table(), self.host_table(), self.path_table()];
        tables.iter().try_for_each(|table| write!(f, "\n{table}"))
    }
}

fn keep_largest<T>(rows: &mut Vec<T>, count: usize, key: impl Fn(&T) -> f64) {
    rows.sort_by(|a, b| key(b).total_cmp(&key(a)));
    rows.truncate(count);
}

/// The address without the port, in one spelling for Java and Ferrokeeper, and for IPv4 and IPv6
/// sockets.
fn host_of(address: &str) -> String {
    let (host, _) = address.rsplit_once(':').unwrap_or((address, ""));
    let host = host.trim_matches(['[', ']']);
    let canonical = |ip: IpAddr| ip.to_canonical().to_string();
    host.parse().map_or_else(|_| host.to_owned(), canonical)
}

/// Rounds a rate for JSON: two decimals, and none for a whole number.
fn rounded(per_s: f64) -> Value {
    match (per_s * 100.0).round() as u64 {
        hundredths if hundredths % 100 == 0 => json!(hundredths / 100),
        hundredths => json!(hundredths as f64 / 100.0),
    }
}

fn rate(per_s: f64) -> String {
    let decimals = usize::from(per_s > 0.0 && per_s < 9.95);
    format!("{per_s:.decimals$}")
}

fn users(names: &[String]) -> String {
    let all = names.join(",");
    match all.char_indices().nth(USERS_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &all[..end]),
        None if all.is_empty() => "-".to_owned(),
        None => all,
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    /// Two samples of a member, two seconds apart. A connection is its address and its counter of
    /// requests.
    fn samples(server: i64, connections: [&[(&str, u64)]; 2]) -> [Sample; 2] {
        let mut at = Instant::now();
        connections.map(|connections| {
            at += Duration::from_secs(2);
            let connection = |(address, received): &(&str, u64)| ClientRow {
                address: (*address).to_owned(),
                id: format!("{server:#x}"),
                received: *received,
                watches: 5,
                ..ClientRow::default()
            };
            Sample {
                server: Some(ServerId(server)),
                at,
                connections: connections.iter().map(connection).collect(),
                is_complete: true,
                is_java: false,
                paths: vec![HotPath {
                    path: "/a\u{1b}".into(),
                    reads_per_s: 10.0,
                    writes_per_s: 0.25,
                }],
            }
        })
    }

    #[test]
    fn members_are_merged_and_hosts_count_all_their_clients() {
        let mut view = View::new(3, Vec::new());
        let [before, now] = samples(
            1,
            [
                &[("10.0.0.1:1", 1000), ("10.0.0.2:1", 0)],
                &[("10.0.0.1:1", 1060), ("10.0.0.2:1", 100)],
            ],
        );
        view.add(&before, &now);
        let [before, mut now] = samples(2, [&[], &[("[::ffff:10.0.0.1]:2", 50)]]);
        now.is_java = true;
        view.add(&before, &now);
        view.rank(Order::Requests, 2);
        let expected = "\
Requests/s: 105  Clients: 3  Members: 2 of 3

REQ/S  CLIENT      SERVER  SESSION  QUEUED  WATCHES  EPHEMERALS  USER
   50  10.0.0.2:1  1       0x1           0        5           0  -
   30  10.0.0.1:1  1       0x1           0        5           0  -

REQ/S  HOST      CLIENTS  WATCHES  EPHEMERALS
   55  10.0.0.1        2        5           0
   50  10.0.0.2        1        5           0

READS/S  WRITES/S  PATH
     20       0.5  /a\\u{1b}
";
        assert_eq!(view.to_string(), expected);
    }

    #[test]
    fn header_includes_the_paths_of_closed_connections() {
        let [before, now] = samples(1, [&[("a:1", 900)], &[]]);
        let mut view = View::default();
        view.add(&before, &now);
        let json = view.json();
        assert_eq!(json["requests_per_second"].to_string(), "10.25");
        assert_eq!(json["paths"][0]["reads_per_second"].to_string(), "10");
    }

    #[test]
    fn reset_counter_and_incomplete_list_give_no_false_rate() {
        let [mut before, mut now] = samples(1, [&[("a:1", 900)], &[("a:1", 4), ("b:1", 7000)]]);
        before.is_complete = false;
        now.paths.clear();
        let mut view = View::default();
        view.add(&before, &now);
        assert_eq!(view.total.requests_per_s, 2.0);
    }
}
