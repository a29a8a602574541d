//! Makes passwords for the users and the control ports that commands create.

use std::fs::File;
use std::io::{self, Read};

pub(crate) fn random_password() -> io::Result<String> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}
