//! Parses `host:port,host:port/chroot` or `dns-srv://name/chroot`. Corresponds to Java's
//! `ConnectStringParser`.

use crate::{path, srv};

const PORT: u16 = 2181;
const DNS_SRV: &str = "dns-srv://";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectString {
    pub servers: Vec<(String, u16)>,
    /// The DNS name whose SRV records supplied the servers.
    pub service: Option<String>,
    /// The prefix of all of this client's paths. `None` for the root.
    pub chroot: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    #[error(transparent)]
    Chroot(#[from] path::PathError),
    #[error("{DNS_SRV} takes one name, without a port")]
    ServiceName,
    #[error("DNS SRV lookup failed for {0}: {1}")]
    Lookup(String, &'static str),
    #[error("the connect string names no server")]
    NoServer,
    #[error("{0}: the port {1:?} is not a number from 0 to 65535")]
    Port(String, String),
    #[error("{0}: there is no host")]
    NoHost(String),
}

impl ConnectString {
    pub fn of(servers: Vec<(String, u16)>) -> ConnectString {
        ConnectString {
            servers,
            ..ConnectString::default()
        }
    }

    /// Returns a client's path as the server sees it.
    pub fn absolute(&self, path: &str) -> String {
        match (&self.chroot, path) {
            (None, path) => path.to_owned(),
            (Some(chroot), "/") => chroot.clone(),
            (Some(chroot), path) => format!("{chroot}{path}"),
        }
    }

    /// A server's path as this client sees the path. `None` for a path outside the chroot.
    pub fn relative(&self, path: &str) -> Option<String> {
        match path.strip_prefix(self.chroot.as_deref().unwrap_or_default())? {
            "" => Some("/".to_owned()),
            rest => rest.starts_with('/').then(|| rest.to_owned()),
        }
    }

    /// Parses a connect string. Blocks on a DNS lookup for `dns-srv://`.
    pub fn parse(text: &str) -> Result<ConnectString, ParseError> {
        Self::parse_with(text, srv::look_up)
    }

    fn parse_with(
        text: &str,
        look_up: impl Fn(&str) -> Result<Vec<(String, u16)>, &'static str>,
    ) -> Result<ConnectString, ParseError> {
        let of_service = text.trim().strip_prefix(DNS_SRV);
        let text = of_service.unwrap_or(text);
        let (servers, chroot) = match text.find('/') {
            Some(at) => (&text[..at], &text[at..]),
            None => (text, "/"),
        };
        path::validate(chroot)?;

        let service = of_service.map(|_| servers.to_owned());
        let servers = match &service {
            Some(name) if name.is_empty() || name.contains([',', ':']) => {
                return Err(ParseError::ServiceName);
            }
            Some(name) => look_up(name).map_err(|why| ParseError::Lookup(name.clone(), why))?,
            None => {
                let servers = servers.split(',').map(str::trim);
                let servers = servers.filter(|server| !server.is_empty()).map(server);
                servers.collect::<Result<_, _>>()?
            }
        };
        if servers.is_empty() {
            return Err(ParseError::NoServer);
        }

        Ok(ConnectString {
            servers,
            service,
            chroot: (chroot.len() > 1).then(|| chroot.to_owned()),
        })
    }
}

/// Parses one server: `host`, `host:port`, `[v6]`, `[v6]:port`, or a bare IPv6 address.
fn server(text: &str) -> Result<(String, u16), ParseError> {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) => (host, rest.trim_prefix(':')),
        None if text.parse::<std::net::Ipv6Addr>().is_ok() => (text, ""),
        None => text.rsplit_once(':').unwrap_or((text, "")),
    };

    let port = match port {
        "" => PORT,
        port => port
            .parse()
            .map_err(|_| ParseError::Port(text.to_owned(), port.to_owned()))?,
    };

    match host {
        "" => Err(ParseError::NoHost(text.to_owned())),
        host => Ok((host.to_owned(), port)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn dns_srv_supplies_the_servers() {
        let parse =
            |text| ConnectString::parse_with(text, |name| Ok(vec![(format!("a.{name}"), 7)]));
        let parsed = parse("dns-srv://zk.test/app").unwrap();
        assert_eq!(parsed.servers, [("a.zk.test".to_owned(), 7)]);
        assert_eq!(parsed.service.as_deref(), Some("zk.test"));
        assert_eq!(parsed.chroot.as_deref(), Some("/app"));
        for text in [
            "dns-srv://",
            "dns-srv:///x",
            "dns-srv://a,b",
            "dns-srv://a:1",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn paths_are_relative_to_the_chroot() {
        let servers = ConnectString::parse("a/app").unwrap();
        let relative = ["/app", "/app/x", "/apple", "/"].map(|path| servers.relative(path));
        let relative = relative.each_ref().map(Option::as_deref);
        assert_eq!(relative, [Some("/"), Some("/x"), None, None]);
    }

    #[test]
    fn forms() {
        for (text, servers, chroot) in [
            ("a", vec![("a", 2181)], None),
            ("a:1", vec![("a", 1)], None),
            ("a:", vec![("a", 2181)], None),
            ("a:1,b", vec![("a", 1), ("b", 2181)], None),
            ("a:1, b:2/", vec![("a", 1), ("b", 2)], None),
            ("a:1/x/y", vec![("a", 1)], Some("/x/y")),
            (
                "[::1]:7,[fe80::1]",
                vec![("::1", 7), ("fe80::1", 2181)],
                None,
            ),
            ("::1", vec![("::1", 2181)], None),
        ] {
            let parsed = ConnectString::parse(text).unwrap();
            let found: Vec<_> = parsed.servers.iter().map(|(h, p)| (&h[..], *p)).collect();
            assert_eq!(found, servers, "{text}");
            assert_eq!(parsed.chroot.as_deref(), chroot, "{text}");
        }
        for text in ["", "/x", ",", "a:x", "a:65536", ":1", "a/x/", "a//x"] {
            assert!(ConnectString::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn chroot_is_stripped() {
        let servers = ConnectString::parse("a/c").expect("it is valid");
        assert_eq!(servers.relative("/c").as_deref(), Some("/"));
        assert_eq!(servers.relative("/c/a").as_deref(), Some("/a"));
        assert_eq!(servers.relative("/config/a"), None);
    }
}
