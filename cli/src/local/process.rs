//! Inspects the processes of this machine through `/proc`, including those in containers.

use std::fs::{self, File};
use std::io;
use std::iter::successors;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::Uid;
use raft_store::disk::mount::Mount;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::time::{ClockId, clock_gettime};

use super::listing::Listing;

/// `/proc` reports times in hundredths of a second on all supported architectures.
const TICK_MS: u64 = 10;

/// A process, by its ID. It can exit at any time, so every lookup can come back empty.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Process {
    pub(crate) pid: u32,
}

impl Process {
    pub(crate) const fn new(pid: u32) -> Self {
        Self { pid }
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        Self::list(&mut Listing::default())
    }

    /// Like [`Self::all`], for a caller that reports whether we could look.
    pub(super) fn list(listing: &mut Listing) -> impl Iterator<Item = Self> + use<> {
        let entries = listing.entries(Path::new("/proc")).into_iter();
        entries
            .filter_map(|entry| entry.file_name()?.to_str()?.parse().ok())
            .map(Self::new)
    }

    /// Reads a PID file. IDs are reused, so the process must also have this command-line argument.
    pub(crate) fn from_pid_file(path: &Path, argument: &str) -> Option<Self> {
        let process = Self::new(fs::read_to_string(path).ok()?.trim().parse().ok()?);
        process
            .argv()
            .iter()
            .any(|word| word == argument)
            .then_some(process)
    }

    /// Returns its command line.
    pub(crate) fn argv(self) -> Vec<String> {
        self.read("cmdline")
            .unwrap_or_default()
            .split_terminator('\0')
            .map(str::to_owned)
            .collect()
    }

    /// A process that has exited has an empty command line, even before it is reaped.
    pub(super) fn has_exited(self) -> bool {
        self.argv().is_empty()
    }

    pub(crate) fn name(self) -> Option<String> {
        Some(self.read("comm")?.trim().to_owned())
    }

    /// Returns the real user ID. The effective ID would make a setuid program such as `su` appear
    /// to belong to root, no matter who started it.
    pub(super) fn user(self) -> Option<Uid> {
        self.status_number("Uid:").map(Uid::from_raw)
    }

    pub(crate) fn parent(self) -> Option<Self> {
        self.status_number("PPid:").map(Self::new)
    }

    pub(crate) fn ancestors(self) -> impl Iterator<Item = Self> {
        successors(self.parent(), |process| process.parent())
    }

    pub(crate) fn age(self) -> Option<Duration> {
        // The start time is field 22. Field 2 is the name, which is in parentheses and can contain
        // anything, so we count from field 3.
        const START_TIME_INDEX: usize = 22 - 3;

        let stat = self.read("stat")?;
        let (_, after_name) = stat.rsplit_once(')')?;
        let ticks: u64 = after_name
            .split_whitespace()
            .nth(START_TIME_INDEX)?
            .parse()
            .ok()?;

        let uptime = Duration::try_from(clock_gettime(ClockId::Boottime)).ok()?;
        Some(uptime.saturating_sub(Duration::from_millis(ticks.saturating_mul(TICK_MS))))
    }

    /// Returns the path of its control group, if that belongs to a service.
    pub(super) fn service_group(self) -> Option<String> {
        let groups = self.read("cgroup")?;
        // Each line is `hierarchy:controllers:path`. cgroup v1 adds a line per hierarchy, and those
        // that systemd uses to track services (`name=systemd` and v2) normally come last.
        let line = groups
            .lines()
            .rev()
            .find(|line| line.ends_with(".service"))?;
        let (_hierarchy, rest) = line.split_once(':')?;
        let (_controllers, path) = rest.split_once(':')?;
        Some(path.to_owned())
    }

    /// Returns whether its standard input is a pipe from the standard output of `writer`.
    pub(super) fn reads_output_of(self, writer: Self) -> bool {
        let input = self.path("fd/0");
        fs::metadata(&input).is_ok_and(|input| input.file_type().is_fifo())
            && inode(&input) == inode(&writer.path("fd/1"))
    }

    pub(super) fn working_dir(self) -> PathBuf {
        fs::read_link(self.path("cwd")).unwrap_or_default()
    }

    pub(super) fn has_own_network(self) -> bool {
        self.differs_from_ours("ns/net")
    }

    /// Returns whether it runs in a container. The mount namespace isn't compared, because ordinary
    /// sandboxed services have their own too.
    pub(super) fn is_in_container(self) -> bool {
        ["ns/net", "ns/pid", "root"]
            .into_iter()
            .any(|entry| self.differs_from_ours(entry))
    }

    /// Returns whether it has its own PID namespace, which even an unprivileged user can see.
    pub(super) fn has_own_pids(self) -> bool {
        let status = self.read("status").unwrap_or_default();
        let ids = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
        ids.is_some_and(|ids| ids.split_whitespace().count() > 1)
    }

    /// Looks a path up as this process would, even in a container. The file isn't opened for
    /// reading, because it could be a device or a pipe.
    pub(super) fn locate(self, inside: &Path) -> io::Result<File> {
        let root = File::open(self.path("root"))?;
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        Ok(openat2(root, inside, flags, Mode::empty(), ResolveFlags::IN_ROOT)?.into())
    }

    /// Returns where the host sees a directory of this process's container, if it does.
    pub(super) fn host_path(self, inside: &Path) -> Option<PathBuf> {
        let metadata = self
            .locate(inside)
            .ok()?
            .metadata()
            .ok()
            .filter(fs::Metadata::is_dir)?;

        // Symbolic links can hide which mount contains the directory, so try them all and compare
        // the inodes.
        let sources = mount_sources(
            &self.read("mountinfo")?,
            &Self::new(std::process::id()).read("mountinfo")?,
        );
        for prefix in inside.ancestors() {
            let Ok(suffix) = inside.strip_prefix(prefix) else {
                continue;
            };
            for source in &sources {
                let candidate = source.join(suffix);
                if inode(&candidate) == Some((metadata.dev(), metadata.ino())) {
                    return candidate.canonicalize().ok();
                }
            }
        }
        None
    }

    pub(super) fn read(self, entry: &str) -> Option<String> {
        fs::read(self.path(entry))
            .ok()
            .map(String::from_utf8_lossy_owned)
    }

    fn status_number(self, field: &str) -> Option<u32> {
        self.read("status")?.lines().find_map(|line| {
            line.strip_prefix(field)?
                .split_whitespace()
                .next()?
                .parse()
                .ok()
        })
    }

    /// Returns whether `/proc/PID/{entry}` leads to a different namespace or directory than our own
    /// entry does. It also counts as different if only ours is accessible.
    fn differs_from_ours(self, entry: &str) -> bool {
        inode(&self.path(entry)) != inode(&Path::new("/proc/self").join(entry))
    }

    fn path(self, entry: &str) -> PathBuf {
        format!("/proc/{}/{entry}", self.pid).into()
    }
}

fn inode(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path)
        .ok()
        .map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Returns the host directories that are mounted in a container, given both `mountinfo` tables.
fn mount_sources(container: &str, host: &str) -> Vec<PathBuf> {
    let host_mounts = Vec::from_iter(host.lines().filter_map(Mount::parse));

    let mut sources = Vec::new();
    for mount in container.lines().filter_map(Mount::parse) {
        for host_mount in &host_mounts {
            if host_mount.device == mount.device
                && let Ok(relative) = mount.root.strip_prefix(&host_mount.root)
            {
                sources.push(host_mount.point.join(relative));
            }
        }
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_traced_to_its_host_directory() {
        let host =
            "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 8:2 /@data /srv rw - btrfs /dev/sda2 rw";
        let container = "7 6 0:50 / / rw - overlay overlay rw\n\
                         8 7 8:2 /@data/my\\040wallet /client rw - btrfs /dev/sda2 rw";
        assert_eq!(
            mount_sources(container, host),
            [PathBuf::from("/srv/my wallet")]
        );
    }
}
