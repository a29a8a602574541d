//! Addresses in a configuration: `port`, `host:port`, IPv6 in brackets.
//!
//! Must not resolve names. Corresponds to Java's `org.apache.zookeeper.server.util.ConfigUtils`.

use std::fmt;
use std::net::Ipv6Addr;

use nom::branch::alt;
use nom::bytes::complete::{tag, take_while};
use nom::character::complete::{char, digit1, space0};
use nom::combinator::{all_consuming, map_opt, opt, recognize};
use nom::multi::many0_count;
use nom::sequence::{delimited, preceded, terminated};
use nom::{IResult, Parser};

/// `port` or `host:port`.
pub fn listen_address(text: &str) -> Option<ListenAddress> {
    all_consuming(listen)
        .parse(text)
        .ok()
        .map(|(_, address)| address)
}

/// An address to listen on. The host name is resolved at bind time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenAddress {
    /// None: every address of this machine, IPv4 and IPv6.
    pub host: Option<String>,
    pub port: u16,
}

impl ListenAddress {
    pub fn new(host: Option<&str>, port: u16) -> Self {
        // Java also binds 0.0.0.0 as the wildcard of both families.
        let host = host.filter(|host| *host != "0.0.0.0").map(canonical_host);
        ListenAddress { host, port }
    }

    pub fn is_wildcard(&self) -> bool {
        self.host
            .as_deref()
            .is_none_or(|host| host == "0:0:0:0:0:0:0:0")
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.as_deref().unwrap_or("0.0.0.0");
        write!(f, "{}:{}", HostText(host), self.port)
    }
}

/// An IPv6 address in Java's form (without `::`), with its zone. Other hosts are unchanged.
pub(super) fn canonical_host(host: &str) -> String {
    let Some((address, zone)) = with_zone(host) else {
        return host.to_owned();
    };
    let text = base::java_text::ip(address.into());
    match zone {
        Some(zone) if address.to_ipv4_mapped().is_none() => format!("{text}%{zone}"),
        _ => text,
    }
}

/// An IPv6 address and its interface, by name or number: `fe80::1%eth0`.
pub fn with_zone(host: &str) -> Option<(Ipv6Addr, Option<&str>)> {
    let (address, zone) = match host.split_once('%') {
        Some((address, zone)) => (address, Some(zone)),
        None => (host, None),
    };
    Some((address.parse().ok()?, zone))
}

/// Formats a host for use before a colon. IPv6 addresses get brackets, as does any other host that
/// needs them to parse.
pub struct HostText<'a>(pub &'a str);

impl fmt::Display for HostText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains([':', '%']) {
            write!(f, "[{}]", self.0)
        } else {
            f.write_str(self.0)
        }
    }
}

pub(super) fn port(input: &str) -> IResult<&str, u16> {
    map_opt(
        delimited(space0, recognize((opt(char('+')), digit1)), space0),
        |digits: &str| digits.parse().ok(),
    )
    .parse(input)
}

/// A name, an IPv4 address, or an IPv6 address in brackets (returned without them). Java accepts
/// any text as a name, and a Java leader commits it. So only text that could not be read back from
/// a file is rejected. An empty host means `localhost`.
pub(super) fn host(input: &str) -> IResult<&str, &str> {
    let is_of_host = |c: char| !c.is_control() && !"[];|\\".contains(c);
    let bracketed = delimited(char('['), take_while(is_of_host), char(']'));
    let name = take_while(|c| is_of_host(c) && c != ':');
    let (rest, host) = preceded(space0, alt((bracketed, name))).parse(input)?;
    match host.trim() {
        "" => Ok((rest, "localhost")),
        host => Ok((rest, host)),
    }
}

pub(super) fn listen(input: &str) -> IResult<&str, ListenAddress> {
    let with_host =
        (host, preceded(tag(":"), port)).map(|(host, port)| ListenAddress::new(Some(host), port));
    let port_only = port.map(|port| ListenAddress::new(None, port));
    terminated(alt((with_host, port_only)), many0_count(char(':'))).parse(input)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn addresses() {
        let cases = [
            ("2181", "0.0.0.0:2181"),
            ("0.0.0.0:2181", "0.0.0.0:2181"),
            ("zoo-1.example:2181", "zoo-1.example:2181"),
            ("[a%b]:2181", "[a%b]:2181"),
            ("[::1]:2181", "[0:0:0:0:0:0:0:1]:2181"),
            ("[::ffff:10.0.0.1]:2181", "10.0.0.1:2181"),
            ("[fe80::1%eth0.7]:2181", "[fe80:0:0:0:0:0:0:1%eth0.7]:2181"),
        ];
        for (text, canonical) in cases {
            assert_eq!(listen_address(text).unwrap().to_string(), canonical);
        }
        assert_eq!(listen_address("2181").unwrap().host, None);
        assert!(listen_address("[::]:2181").unwrap().is_wildcard());
        for text in [
            "",
            "h:",
            "::1:2181",
            "[::1:2181",
            "h:65536",
            "h:2181x",
            "h:-1",
        ] {
            assert_eq!(listen_address(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn nothing_panics(text in ".{0,40}") {
            let _ = listen_address(&text);
        }

        #[test]
        fn addresses_round_trip(host in "[a-z][a-z0-9.-]{0,10}|[0-9a-f]{0,4}::[0-9a-f]{1,4}", port: u16) {
            let address = ListenAddress::new(Some(&host), port);
            prop_assert_eq!(listen_address(&address.to_string()), Some(address));
        }
    }
}
