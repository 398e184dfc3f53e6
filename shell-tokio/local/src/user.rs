//! Lets a command under `sudo` continue as the user whose files it changes. Files of root would
//! stop that user's service.
//!
//! Nothing here changes the owner of a file: in a folder of another user, root could be led to any
//! file by a link.

use std::{
    ffi::CString,
    fs, io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

/// The owner of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    uid: u32,
    /// The group of that file, for a user without an account.
    gid: u32,
}

#[derive(Debug, PartialEq, Eq)]
struct Account {
    /// As `sudo -u` takes it.
    name: String,
    gid: u32,
    groups: Vec<u32>,
}

pub fn is_root() -> bool {
    // SAFETY: the call has no arguments, and cannot fail.
    unsafe { libc::geteuid() == 0 }
}

impl User {
    /// The owner of a directory that the operator has named. `None` if it does not exist, or is out
    /// of reach.
    pub fn find_owner(path: &Path) -> Option<Self> {
        fs::metadata(path).ok().map(Self::from_metadata)
    }

    /// The same for a file of a node or a backup. It follows no link, with which the file's user
    /// could choose another one.
    pub fn find_file_owner(path: &Path) -> Option<Self> {
        fs::symlink_metadata(path).ok().map(Self::from_metadata)
    }

    fn from_metadata(found: fs::Metadata) -> Self {
        Self { uid: found.uid(), gid: found.gid() }
    }

    /// The owner of a path, or else of its nearest existing parent.
    pub fn find_nearest_owner(path: &Path) -> Option<Self> {
        std::path::absolute(path).ok()?.ancestors().find_map(Self::find_owner)
    }

    pub fn id(self) -> u32 {
        self.uid
    }

    pub fn is_root(self) -> bool {
        self.uid == 0
    }

    /// The name of the account, or else its number.
    pub fn name(self) -> String {
        self.read_account().name.trim_start_matches('#').to_owned()
    }

    /// Continues as this user for good, if the process is root. Returns whether its identity has
    /// changed.
    pub fn assume(self) -> Result<bool, String> {
        if self.is_root() || !is_root() {
            return Ok(false);
        }
        let Account { name, gid, groups } = self.read_account();
        match set_identity(self.uid, gid, &groups) {
            Ok(()) => Ok(true),
            Err(error) => Err(format!(
                "cannot continue as {name}, who owns these files: {error}. Run the command with \
                 `sudo -u '{name}'`"
            )),
        }
    }

    /// Whether this user cannot reach the mount that has `path`, and so has not written the files
    /// that it owns there. sshfs shows the owners of another machine, and admits only the user who
    /// has mounted it. Only root can find out.
    ///
    /// Only the mount itself and root's folders above it count. Users could close their own to keep
    /// a command with root.
    pub fn is_locked_out(self, path: &Path) -> bool {
        let Some(mount) = find_mount_point(path) else { return false };
        let Ok(opened) = fs::File::open(&mount) else { return false };
        let is_of_user = |folder: &&Path| !Self::find_owner(folder).is_some_and(Self::is_root);
        // The way to this folder leads only through folders of root.
        let entrance = mount.ancestors().filter(is_of_user).last().unwrap_or(&mount);
        let Ok(entrance) = CString::new(entrance.as_os_str().as_bytes()) else { return false };
        let Account { gid, groups, .. } = self.read_account();
        let mut status = 0;
        // A change of identity is final, so a child tries it.
        // SAFETY: the child only makes system calls with memory from before the fork, and never
        // returns.
        let has_answer = unsafe {
            let child = libc::fork();
            if child == 0 {
                let is_refused = set_identity(self.uid, gid, &groups).is_ok()
                    && (opened.metadata().is_err()
                        || libc::access(entrance.as_ptr(), libc::F_OK) != 0);
                libc::_exit(is_refused.into());
            }
            child > 0 && libc::waitpid(child, &raw mut status, 0) == child
        };
        has_answer && libc::WIFEXITED(status) && libc::WEXITSTATUS(status) == 1
    }

    /// From the files, because a static program cannot load the system's modules for accounts.
    fn read_account(self) -> Account {
        // A container has neither file. The full names of users may have any encoding.
        let users = fs::read("/etc/passwd").unwrap_or_default();
        let groups = fs::read("/etc/group").unwrap_or_default();
        self.parse_account(&String::from_utf8_lossy(&users), &String::from_utf8_lossy(&groups))
    }

    fn parse_account(self, users: &str, groups: &str) -> Account {
        let find_user = |line: &str| {
            let [name, _, uid, gid, ..] = Vec::from_iter(line.split(':'))[..] else { return None };
            if uid.parse() != Ok(self.uid) {
                return None;
            }
            Some((name.to_owned(), gid.parse().ok()?))
        };
        let found = users.lines().find_map(find_user);
        let (name, gid) = found.unwrap_or_else(|| (format!("#{}", self.uid), self.gid));
        let find_group = |line: &str| {
            let [_, _, gid, members] = Vec::from_iter(line.split(':'))[..] else { return None };
            if members.split(',').any(|member| member == name) { gid.parse().ok() } else { None }
        };
        let groups = groups.lines().filter_map(find_group).collect();
        Account { name, gid, groups }
    }
}

/// The top folder of the file system that has `path`, or else its nearest existing parent.
fn find_mount_point(path: &Path) -> Option<PathBuf> {
    let real = std::path::absolute(path).ok()?.ancestors().find_map(|it| it.canonicalize().ok())?;
    let device = fs::metadata(&real).ok()?.dev();
    let is_on_device = |folder: &&Path| fs::metadata(folder).is_ok_and(|it| it.dev() == device);
    real.ancestors().take_while(is_on_device).last().map(Path::to_owned)
}

/// The user comes last, because only root may change its groups.
fn set_identity(uid: u32, gid: u32, groups: &[u32]) -> io::Result<()> {
    // SAFETY: the pointer and the length are those of a live slice. The C library applies each call
    // to all threads.
    let has_failed = unsafe {
        libc::setgroups(groups.len() as _, groups.as_ptr()) != 0
            || libc::setgid(gid) != 0
            || libc::setuid(uid) != 0
    };
    if has_failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_gets_the_groups_of_its_account_or_else_that_of_its_file() {
        let users = "root:x:0:0::/root:/bin/sh\nmews:x:998:997::/var/lib/mews:/usr/sbin/nologin\n";
        let groups = "root:x:0:\ndisk:x:6:pi,mews\nmewsers:x:7:mewser\nmews:x:997:\n";
        let parse = |uid| User { uid, gid: 5 }.parse_account(users, groups);
        assert_eq!(parse(998), Account { name: "mews".to_owned(), gid: 997, groups: vec![6] });
        assert_eq!(parse(65532), Account { name: "#65532".to_owned(), gid: 5, groups: Vec::new() });
    }

    #[test]
    fn link_in_place_of_a_file_does_not_choose_the_user() {
        let link = std::env::temp_dir().join(format!("mews-owner-{}", std::process::id()));
        std::os::unix::fs::symlink("/", &link).unwrap();
        if is_root() {
            std::os::unix::fs::lchown(&link, Some(7), None).unwrap();
        }
        let owner = User::find_file_owner(&link);
        fs::remove_file(&link).unwrap();
        assert!(!owner.unwrap().is_root());
    }
}
