//! Changes the user of the whole process. Root stays the saved user, which allows the return, and
//! keeps the other user from tracing the process.

use std::ffi::CString;
use std::io;

use nix::unistd::{self, Gid, Uid};
use platform::other_processes::Process;
use platform::users;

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

    pub fn of(process: &Process) -> Option<User> {
        let (uid, gid, groups) = process.credentials()?;
        Some(User { uid, gid, groups })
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
        let mut groups = users::groups_of(&name, account.gid);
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
            groups: users::groups()?,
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
        // This changes the real user too, by which `access` judges.
        users::switch(self.uid, self.gid, &self.groups)
    }
}
