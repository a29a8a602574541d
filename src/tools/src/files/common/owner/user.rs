//! Changes the user of the whole process. Root stays the saved user, which allows the return, and
//! keeps the other user from tracing the process.

use std::ffi::CString;
use std::path::Path;
use std::{fs, io};

use nix::unistd::{self, Gid, Uid, getgrouplist, getgroups, setgroups, setresgid, setresuid};

/// A user with its groups.
pub struct User {
    pub uid: Uid,
    gid: Gid,
    groups: Vec<Gid>,
}

impl User {
    pub(super) const ROOT: User = User {
        uid: unistd::ROOT,
        gid: Gid::from_raw(0),
        groups: Vec::new(),
    };

    /// `process` is a directory in `/proc`.
    pub fn of(process: &Path) -> Option<User> {
        let status = fs::read_to_string(process.join("status")).ok()?;
        let row = |name| {
            let cells = status.lines().find_map(|line| line.strip_prefix(name))?;
            Some(
                cells
                    .split_whitespace()
                    .filter_map(|cell| cell.parse().ok()),
            )
        };

        Some(User {
            uid: Uid::from_raw(row("Uid:")?.next()?),
            gid: Gid::from_raw(row("Gid:")?.next()?),
            groups: row("Groups:")?.map(Gid::from_raw).collect(),
        })
    }

    /// The owner of a file, with the groups of its account. In a container there may be no account.
    pub(super) fn owning(uid: Uid, gid: Gid) -> User {
        let Ok(Some(account)) = unistd::User::from_uid(uid) else {
            return User {
                uid,
                gid,
                groups: Vec::new(),
            };
        };

        let name = CString::new(account.name).unwrap_or_default();
        let mut groups = getgrouplist(&name, account.gid).unwrap_or_default();
        // A service may have a group that its account lacks. But root's group is what `chown USER`
        // leaves behind.
        groups.extend((gid != User::ROOT.gid).then_some(gid));

        User {
            uid,
            gid: account.gid,
            groups,
        }
    }

    /// Runs `work` while the whole process is this user.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> io::Result<T> {
        let uid = Uid::current();
        if uid == self.uid {
            return Ok(work());
        }

        let before = User {
            uid,
            gid: Gid::current(),
            groups: getgroups()?,
        };
        let result = self.switch().map(|()| work());
        // A failed switch may have changed the groups.
        before.switch()?;
        result
    }

    /// Becomes this user.
    pub(super) fn assume(&self) -> io::Result<()> {
        if Uid::current() == self.uid {
            return Ok(());
        }
        self.switch()
    }

    fn switch(&self) -> io::Result<()> {
        unistd::seteuid(unistd::ROOT)?;
        setgroups(&self.groups)?;
        setresgid(self.gid, self.gid, self.gid)?;
        // `access` judges by the real user.
        Ok(setresuid(self.uid, self.uid, unistd::ROOT)?)
    }
}
