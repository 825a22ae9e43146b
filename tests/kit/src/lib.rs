//! Shared scaffolding for the tests of all crates.

#![expect(
    clippy::exit,
    clippy::print_stdout,
    reason = "this crate only runs as part of a test"
)]

pub mod device;
pub mod hostile;
pub mod octez_node;
pub mod reference;
pub mod releases;
mod requirements;
mod shim;
mod wait;
pub mod wal;

use std::env;
use std::fs;
use std::path::Path;

pub use self::requirements::{
    NEEDS, SKIPS, command, download, need, record_skip, require, require_ok, require_root,
    require_some,
};
pub use self::shim::{SHIM, shim, shim_built_in};
pub use self::wait::{CheckResult, TimedOut, wait_for, wait_for_blocking};

/// Runs the calling test in a network namespace of its own, so that it can listen on a well-known
/// port without affecting other tests. Its mounts are private too. Skips the test if this user
/// can't create namespaces.
///
/// # Panics
/// Panics if the test fails.
pub fn in_private_network(test: impl FnOnce()) {
    const INSIDE: &str = "QUORATE_PRIVATE_NETWORK";
    if env::var_os(INSIDE).is_some() {
        let status = command("ip").args(["link", "set", "lo", "up"]).status();
        assert!(status.unwrap().success());
        return test();
    }

    let works = |options: &&str| {
        command("unshare")
            .args([options, "true"])
            .output()
            .unwrap()
            .status
            .success()
    };
    let options = require_some(
        "network namespaces",
        ["-mn", "-rmn"].into_iter().find(works),
    );

    // The test harness names each thread after its test.
    let thread = std::thread::current();
    let output = command("unshare")
        .arg(options)
        .arg(env::current_exe().unwrap())
        .args(["--exact", "--include-ignored", thread.name().unwrap()])
        .env(INSIDE, "yes")
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && report.contains("running 1 test"),
        "{report}"
    );
}

/// Runs a shell script, for example to set up a [private network](in_private_network).
///
/// # Panics
/// Panics if one of its commands fails.
pub fn shell(script: &str) {
    // An ordinary user's `PATH` can lack `ip`.
    let script = format!("PATH=$PATH:/usr/sbin:/sbin\n{script}");
    let output = command("bash").args(["-ec", &script]).output().unwrap();
    assert!(output.status.success(), "{script}\n{output:?}");
}

/// Gives a [private network](in_private_network) the addresses 10.0.0.1 and `fd00::1`, and a
/// temporary one that is derived from the latter.
pub fn add_lan_with_temporary_address() {
    shell(
        "ip link add lan type veth peer name other
         echo 2 >/proc/sys/net/ipv6/conf/lan/use_tempaddr
         echo 0 >/proc/sys/net/ipv6/conf/lan/accept_dad
         ip link set lan up && ip link set other up
         ip address add 10.0.0.1/24 dev lan
         ip address add fd00::1/64 dev lan mngtmpaddr nodad
         timeout 20 sh -c 'until ip address show temporary -tentative | grep -q fd00; do sleep 0.1; done'",
    );
}

/// Returns whether `bytes` contains `part`. In an unoptimized build, a naive search would take
/// minutes to scan the files of three nodes.
pub fn contains(bytes: &[u8], part: &[u8]) -> bool {
    memchr::memmem::find(bytes, part).is_some()
}

/// Returns where to create node directories. This is `wanted`, unless it is on a tmpfs (which nodes
/// refuse), contains whitespace, or leaves no room for the path of a Unix socket, which is limited
/// to 107 bytes.
pub fn node_base_dir(wanted: &Path) -> &Path {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

    let file_system = wanted
        .ancestors()
        .find_map(|dir| rustix::fs::statfs(dir).ok());
    let is_volatile = file_system.is_some_and(|file_system| file_system.f_type == TMPFS_MAGIC);
    // Many tests interpolate these paths into shell commands.
    let has_spaces = wanted.to_string_lossy().contains(char::is_whitespace);
    if is_volatile || has_spaces || wanted.as_os_str().len() > 50 {
        return Path::new("/var/tmp");
    }
    wanted
}

/// Copies a directory recursively with its permissions, creating `to` if necessary. Skips sockets
/// and other special files.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            copy(&entry.path(), &target);
        } else if kind.is_file() {
            fs::copy(entry.path(), target).unwrap();
        }
    }

    // The umask could make a key directory writable for the group, which a node refuses.
    let permissions = fs::metadata(from).unwrap().permissions();
    fs::set_permissions(to, permissions).unwrap();
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_copy_keeps_the_permissions_of_its_directories() {
        let parent = tempfile::tempdir().unwrap();
        let [original, copied] = ["original", "copied"].map(|name| parent.path().join(name));

        // The modes differ, so no umask can produce both.
        let modes = [("", 0o750), ("keys", 0o700)];
        for (name, mode) in modes {
            fs::create_dir(original.join(name)).unwrap();
            fs::set_permissions(original.join(name), Permissions::from_mode(mode)).unwrap();
        }

        copy(&original, &copied);

        for (name, mode) in modes {
            let permissions = fs::metadata(copied.join(name)).unwrap().permissions();
            assert_eq!(permissions.mode() & 0o777, mode, "{name:?}");
        }
    }
}
