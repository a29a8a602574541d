//! The Kerberos name of the server to which a client or a member authenticates.
//!
//! Corresponds to Java's `SecurityUtils.getServerPrincipal` and `SaslServerPrincipal`.

/// Stands for the host name of the server that is dialled.
const ANY_HOST: &str = "_HOST";

/// The Kerberos name of a server, without the realm: `service/host` or `service/_HOST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    service: String,
    /// The principal's host. `None` stands for the host that is dialled.
    host: Option<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not of the form service/host or service/{ANY_HOST}")]
pub struct MalformedServiceName(String);

impl ServiceName {
    /// Parses `service/host`. As in Java, a realm is allowed and has no effect: the Kerberos
    /// configuration maps the host to its realm.
    pub fn parse(text: &str) -> Result<ServiceName, MalformedServiceName> {
        let name = text.split_once('@').map_or(text, |(name, _)| name);
        match name.split('/').collect::<Vec<_>>()[..] {
            [service, host] if !service.is_empty() && !host.is_empty() => Ok(ServiceName {
                service: service.to_owned(),
                host: (host != ANY_HOST).then(|| host.to_owned()),
            }),
            _ => Err(MalformedServiceName(text.to_owned())),
        }
    }

    pub fn service(&self) -> &str {
        &self.service
    }

    /// The principal's host, in lower case. `dialled` is called only for `_HOST`, because it may
    /// have to ask DNS.
    pub fn host(&self, dialled: impl FnOnce() -> String) -> String {
        self.host.clone().unwrap_or_else(dialled).to_lowercase()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_the_host_pattern_is_replaced() {
        for (text, host) in [
            ("zk/_HOST", "one"),
            ("zk/_HOST@R", "one"),
            ("zk/all@R", "all"),
        ] {
            let name = ServiceName::parse(text).unwrap();
            assert_eq!(name.service(), "zk");
            assert_eq!(name.host(|| "One".to_owned()), host);
        }
        for text in ["", "zk", "zk@R", "zk/", "/h", "zk/h/i"] {
            assert!(ServiceName::parse(text).is_err(), "{text}");
        }
    }
}
