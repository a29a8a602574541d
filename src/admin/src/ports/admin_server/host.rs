//! Validates the `Host` header, against DNS rebinding. A malicious page in a browser that can reach
//! this server can point its own domain at this server's address, and then send same-origin
//! requests. But those requests still carry the page's domain. So only hosts that such a page
//! cannot have are accepted: an IP address, a name that cannot be registered, or one of this
//! server's names.

use std::net::IpAddr;

use config::Config;
use net::http::HttpRequest;

/// Suffixes that do not exist on the internet: for the machine, its network, or Kubernetes.
const PRIVATE: [&str; 4] = ["localhost", "local", "internal", "svc"];

pub(super) struct Hosts(Vec<String>);

impl Hosts {
    pub(crate) fn new(config: &Config) -> Hosts {
        let members = config.membership.servers.values();
        let members = members.flat_map(|server| server.addresses.iter().map(|at| at.host.clone()));
        let listen = [Some(&config.admin.address), config.client_address.as_ref()];
        let listen = listen
            .into_iter()
            .flatten()
            .filter_map(|at| at.host.clone());

        let machine = names_of_machine(
            &platform::machine::host_name().unwrap_or_default(),
            &std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default(),
        );

        let allowed = config.admin.allowed_hosts.iter().cloned();
        Hosts(
            allowed
                .chain(listen)
                .chain(members)
                .chain(machine)
                .collect(),
        )
    }

    pub(crate) fn allow(&self, request: &HttpRequest) -> bool {
        // With TLS the browser has already verified the name against the certificate.
        request.is_secure || self.has(request.head.header("host").unwrap_or_default())
    }

    /// Whether the value of a `Host` header is safe: an IP address, a name without a dot or with a
    /// private suffix, or one of this server's names.
    fn has(&self, host: &str) -> bool {
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
            _ => host,
        };
        let name = name.trim_end_matches('.');
        let number = name.trim_start_matches('[').trim_end_matches(']');

        let is_private = match name.rsplit_once('.') {
            None => true,
            Some((_, end)) => PRIVATE
                .iter()
                .any(|private| end.eq_ignore_ascii_case(private)),
        };
        is_private
            || number.parse::<IpAddr>().is_ok()
            || self.0.iter().any(|own| own.eq_ignore_ascii_case(name))
    }
}

/// The host name, bare and with each of the resolver's search domains.
fn names_of_machine(name: &str, resolver: &str) -> Vec<String> {
    let name = name.trim();
    let lines = resolver.lines().map(str::split_whitespace);
    let domains = lines
        .filter_map(|mut words| matches!(words.next(), Some("search" | "domain")).then_some(words));
    let full = domains.flatten().map(|domain| format!("{name}.{domain}"));
    std::iter::once(name.to_owned()).chain(full).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_host_names_are_rejected_unless_known() {
        let hosts = Hosts(vec!["zk1.example.com".to_owned()]);
        for ours in [
            "",
            "127.0.0.1",
            "10.1.2.3:8080",
            "[::1]:8080",
            "localhost:8080",
            "zookeeper:8080",
            "zk-0.zk.default.svc.cluster.local:8080",
            "zk.default.svc",
            "ZK1.example.com:8080",
            "zk1.example.com.",
        ] {
            assert!(hosts.has(ours), "{ours}");
        }
        for other in [
            "page.example:8080",
            "localhost.page.example",
            "127.0.0.1.page.example",
            "zk1.example.com.page.example",
            "example.com",
        ] {
            assert!(!hosts.has(other), "{other}");
        }
    }

    #[test]
    fn a_machine_is_known_by_its_domains_too() {
        let resolver = "# search no\nnameserver 10.0.0.1\nsearch a.example b.example\n";
        let names = names_of_machine("zk1\n", resolver);
        assert_eq!(names, ["zk1", "zk1.a.example", "zk1.b.example"]);
    }
}
