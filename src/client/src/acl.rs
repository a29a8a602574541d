//! ACL entries as text: `scheme:id:cdrwa`. Corresponds to Java's `AclParser`.

use datatree::auth::perm;
use proto::{Acl, Id};

pub fn entry(scheme: &str, id: &str, perms: i32) -> Acl<'static> {
    let scheme = scheme.to_owned().into();
    let id = id.to_owned().into();
    let id = Id { scheme, id };
    Acl { perms, id }
}

pub fn open() -> Vec<Acl<'static>> {
    vec![entry("world", "anyone", perm::ALL)]
}

pub fn text(Acl { perms, id }: &Acl<'_>) -> String {
    [
        id.scheme.or_empty(),
        id.id.or_empty(),
        &perm::letters(*perms),
    ]
    .join(":")
}

/// Parses one entry of the form `scheme:id:permissions`. The id may contain colons. A malformed
/// entry and unknown permissions are reported and skipped, as in zkCli.sh.
pub fn parse(text: &str, mut complain: impl FnMut(String)) -> Option<Acl<'static>> {
    let (scheme, rest) = text.split_once(':').unwrap_or_default();
    let Some((id, letters)) = rest.rsplit_once(':') else {
        complain(format!("{text} does not have the form scheme:id:perm"));
        return None;
    };

    let mut perms = 0;
    for letter in letters.chars() {
        match perm::of_letter(letter) {
            Some(bit) => perms |= bit,
            None => complain(format!("Unknown perm type: {letter}")),
        }
    }
    Some(entry(scheme, id, perms))
}

/// Parses one entry, and fails where [`parse`] would only complain.
pub fn parse_strictly(text: &str) -> Result<Acl<'static>, String> {
    let mut complaint = None;
    let entry = parse(text, |why| complaint = Some(why));
    match (entry, complaint) {
        (Some(entry), None) => Ok(entry),
        (_, complaint) => Err(complaint.unwrap_or_default()),
    }
}

/// Parses entries that are separated by commas.
pub fn parse_list(text: &str, mut complain: impl FnMut(String)) -> Vec<Acl<'static>> {
    let parse = |entry| parse(entry, &mut complain);
    text.split(',').filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_are_read_and_written() {
        let mut complaints = Vec::new();
        let given = "world:anyone:cdrwa,ip:10.0.0.0/8:rx,auth,digest:a:b:r";
        let list = parse_list(given, |complaint| complaints.push(complaint));
        assert_eq!(
            Vec::from_iter(list.iter().map(text)),
            ["world:anyone:cdrwa", "ip:10.0.0.0/8:r", "digest:a:b:r"]
        );
        assert_eq!(list[2], entry("digest", "a:b", perm::READ));
        assert_eq!(
            complaints,
            [
                "Unknown perm type: x",
                "auth does not have the form scheme:id:perm"
            ]
        );
    }
}
