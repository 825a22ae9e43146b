//! A container with its own systemd and network, for testing deployments.
//!
//! Its root file system is an overlay on the host's. Only changes in `/volumes` survive a
//! power-off.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use test_kit::wait_for;

use crate::support::world::{PATIENCE, directory, quorate};

/// Boots the container `$NAME` into the unit `$UNIT`. It is killed when the spawning thread exits.
const BOOT: &str = r#"
umask 022
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
	[ -e "$hierarchy/cgroup.procs" ] || continue
	mkdir -p "$hierarchy/$NAME"
	echo $$ >"$hierarchy/$NAME/cgroup.procs"
done
exec setpriv --pdeathsig KILL unshare --mount --pid --fork --kill-child --mount-proc sh -euc '
	mount -t tmpfs root root
	mkdir root/changes root/work root/all
	mount -t overlay -o lowerdir=/,upperdir=root/changes,workdir=root/work root root/all
	chmod -R go+rX files
	chmod go+rx volumes
	cp -r files/. root/all/
	install "$QUORATE" root/all/usr/bin/quorate
	systemd-sysusers --root="$PWD/root/all" --inline "u quorate -"
	exec systemd-nspawn --quiet --directory=root/all --machine="$NAME" --register=no --keep-unit --link-journal=no \
		--private-network --bind="$PWD/volumes:/volumes" --boot -- --unit="$UNIT"'
"#;

/// A prelude that imitates an interactive shell: variables and functions persist between pastes (in
/// `/shell`), and errors don't abort the script.
const SHELL: &str = "cd; . /shell; trap '{ export -p; declare -f; } >/shell' EXIT; set -au\n";

/// Removes the control groups of `$NAME`.
const CLEAN_UP: &str = r#"find /sys/fs/cgroup -depth -type d -path "*/$NAME*" -exec rmdir {} +"#;

pub(crate) struct Machine {
    dir: TempDir,
    name: String,
    unshare: Option<Child>,
    /// The host's PID for the container's systemd.
    systemd: String,
}

impl Machine {
    /// Installs a machine with `quorate.service` and this `node.toml`.
    pub(crate) fn new(node_toml: &str) -> Self {
        test_kit::require_root();
        test_kit::need("systemd-nspawn");

        let dir = directory();
        for name in ["root", "volumes"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }

        let name = dir.path().file_name().unwrap().display();
        let machine = Self {
            name: format!("quorate{}", name.to_string().replace('.', "-")),
            unshare: None,
            systemd: String::new(),
            dir,
        };

        let unit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/quorate.service");
        let unit = fs::read_to_string(unit).unwrap();
        machine.write("etc/systemd/system/quorate.service", &unit);
        machine.write("etc/quorate/node.toml", node_toml);
        machine
    }

    /// Adds a file to the machine's image. It appears at the next boot.
    pub(crate) fn write(&self, file: &str, text: &str) {
        let path = self.dir.path().join("files").join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        #[expect(clippy::disallowed_methods, reason = "the machine is not running")]
        fs::write(path, text).unwrap();
    }

    /// Returns the host path of `/volumes/<name>`.
    pub(crate) fn volume(&self, name: &str) -> PathBuf {
        self.dir.path().join("volumes").join(name)
    }

    /// Boots into `unit`, but waits only for `sysinit.target`.
    pub(crate) async fn boot(&mut self, unit: &str) {
        let log = fs::File::create(self.dir.path().join("console")).unwrap();
        let started = self
            .sh(BOOT)
            .env("UNIT", unit)
            .env("QUORATE", quorate())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let id = started.id().to_string();
        self.unshare = Some(started);

        let booted = wait_for("the machine to boot", PATIENCE, async || {
            let nspawn = child_of(&id, "systemd-nspawn")?;
            let systemd = child_of(&nspawn, "systemd")?;
            run_in(&systemd, "systemctl is-active --quiet sysinit.target")?;
            Ok(systemd)
        });
        self.systemd = booted.await.unwrap();
    }

    /// Cuts the power.
    pub(crate) fn power_off(&mut self) {
        let Some(mut unshare) = self.unshare.take() else {
            return;
        };

        // Killing PID 1 of the namespace kills the rest, and `unshare` exits only after all of
        // them.
        let id = unshare.id().to_string();
        let killed = Command::new("pkill").args(["-KILL", "-P", &id]).status();
        if !killed.unwrap().success() {
            unshare.kill().unwrap();
        }
        unshare.wait().unwrap();

        self.sh(CLEAN_UP).status().unwrap();
    }

    /// Runs commands as root, and returns their output.
    pub(crate) fn run(&self, commands: &str) -> String {
        self.try_run(commands).unwrap_or_else(|error| {
            let log =
                self.try_run("journalctl --no-hostname -o short-precise -u quorate | tail -n 40");
            panic!("`{commands}` failed: {error}\n{log:?}")
        })
    }

    pub(crate) fn try_run(&self, commands: &str) -> Result<String, String> {
        run_in(&self.systemd, commands)
    }

    /// Runs `quorate` until it succeeds.
    pub(crate) async fn quorate(&self, arguments: &str) -> String {
        let command = format!("runuser -u quorate -- quorate {arguments}");
        let run = wait_for(&command, PATIENCE, async || self.try_run(&command));
        run.await.unwrap()
    }

    /// Pastes commands into root's shell.
    pub(crate) fn try_paste(&self, commands: &str) -> Result<String, String> {
        fs::write(self.volume("pasted"), [SHELL, commands].concat()).unwrap();
        self.try_run("bash /volumes/pasted 2>&1")
    }

    #[track_caller]
    pub(crate) fn paste(&self, commands: &str) -> String {
        self.try_paste(commands)
            .unwrap_or_else(|output| panic!("{commands}: {output}"))
    }

    #[track_caller]
    pub(crate) fn assert_fails(&self, commands: &str, reason: &str) {
        let output = self.try_paste(commands).unwrap_err();
        assert!(output.contains(reason), "{output}");
    }

    fn sh(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-euc", script]).stdin(Stdio::null());
        command.env("NAME", &self.name).current_dir(self.dir.path());
        command
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.power_off();
    }
}

/// Runs commands in the namespaces of a process.
fn run_in(process: &str, commands: &str) -> Result<String, String> {
    let namespaces = ["--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup"];
    let output = Command::new("nsenter")
        .args(["--target", process])
        .args(namespaces)
        // The proxy and the umask of this process must not reach the machine.
        .args(["--", "env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin"])
        .args(["sh", "-euc", &format!("umask 022\n{commands}")])
        .current_dir("/")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text + &String::from_utf8_lossy(&output.stderr))
    }
}

fn child_of(process: &str, name: &str) -> Result<String, String> {
    let found = Command::new("pgrep")
        .args(["-P", process, "-x", name])
        .output()
        .unwrap();

    let id = String::from_utf8_lossy(&found.stdout).trim().to_owned();
    if id.is_empty() {
        return Err(format!("{process} has no child {name}"));
    }
    Ok(id)
}
