//! Resolves servers from DNS SRV records. The query goes through the C library, so `resolv.conf`
//! applies as it does to host names; `hickory-resolver` would be a second resolver with its own
//! configuration. Priorities and weights are ignored. Corresponds to Java's `DnsSrvHostProvider`.

const SRV: u16 = 33;
const HEADER_BYTES: usize = 12;
/// The limit on the steps for reading one name, which ends a loop of pointers. A name has at most
/// 127 labels, and each may be reached through a compression pointer.
const STEPS_MAX: usize = 256;

/// Returns at least one host and port, or what has failed. Blocks.
pub(crate) fn look_up(name: &str) -> Result<Vec<(String, u16)>, &'static str> {
    match servers(&platform::dns::query_srv(name)?) {
        None => Err("malformed DNS response"),
        Some(servers) if servers.is_empty() => Err("the records list no server"),
        Some(servers) => Ok(servers),
    }
}

/// Parses a DNS response (RFC 1035, RFC 2782).
fn servers(message: &[u8]) -> Option<Vec<(String, u16)>> {
    let number = |at: usize| Some(u16::from_be_bytes(*message.get(at..)?.first_chunk()?));
    let questions = number(4)?;
    let records = number(6)?;

    let mut at = HEADER_BYTES;
    for _ in 0..questions {
        // Type and class follow the name.
        at = name(message, at)?.1 + 4;
    }

    let mut servers = Vec::new();
    for _ in 0..records {
        // Type, class, TTL and data length follow the name.
        let (_, head) = name(message, at)?;
        let data = head + 10;
        at = data + usize::from(number(head + 8)?);
        if number(head)? == SRV {
            // Priority and weight come first.
            servers.push((name(message, data + 6)?.0, number(data + 4)?));
        }
    }

    servers.retain(|(host, port)| !host.is_empty() && *port != 0);
    Some(servers)
}

/// The name that begins at `at`, and where the next field begins.
fn name(message: &[u8], mut at: usize) -> Option<(String, usize)> {
    let mut labels = Vec::new();
    let mut end = None;
    for _ in 0..STEPS_MAX {
        match usize::from(*message.get(at)?) {
            0 => return Some((labels.join("."), end.unwrap_or(at + 1))),
            len @ 1..64 => {
                labels.push(message.get(at + 1..=at + len)?.escape_ascii().to_string());
                at += 1 + len;
            }
            pointer @ 0xc0.. => {
                end.get_or_insert(at + 2);
                at = ((pointer & 0x3f) << 8) | usize::from(*message.get(at + 1)?);
            }
            _ => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A response for `zk.test`: a CNAME, a compressed target, an uncompressed target, and the "no
    /// service" target `.`.
    const RESPONSE: &[u8] = b"\0\0\x81\x80\0\x01\0\x04\0\0\0\0\x02zk\x04test\0\0\x21\0\x01\
        \xc0\x0c\0\x05\0\x01\0\0\0\0\0\x02\xc0\x0f\
        \xc0\x0f\0\x21\0\x01\0\0\0\0\0\x0a\0\0\0\0\x08\x85\x01a\xc0\x0c\
        \xc0\x0f\0\x21\0\x01\0\0\0\0\0\x09\0\x09\0\x09\0\x07\x01b\0\
        \xc0\x0f\0\x21\0\x01\0\0\0\0\0\x07\0\0\0\0\0\x07\0";

    #[test]
    fn parses_hosts_and_ports() {
        let expected = vec![("a.zk.test".to_owned(), 2181), ("b".to_owned(), 7)];
        assert_eq!(servers(RESPONSE), Some(expected));
    }

    #[test]
    fn truncated_responses_and_pointer_loops_are_rejected() {
        for len in 0..RESPONSE.len() {
            assert_eq!(servers(&RESPONSE[..len]), None, "{len}");
        }
        assert_eq!(name(b"\x01a\xc0\0", 0), None);
    }
}
