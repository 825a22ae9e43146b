//! Reads the state and the dependencies of systemd units.

use std::collections::BTreeSet;
use std::path::Path;

use nix::unistd::Uid;
use serde::{Deserialize, Serialize};

use super::listing::Listing;
use super::shell_command::{Inspection, ShellCommand, account};

/// The targets that a normal boot reaches.
const BOOT_TARGETS: [&str; 4] = [
    "default.target",
    "multi-user.target",
    "graphical.target",
    "timers.target",
];

/// Limits how far we follow dependencies, which can form cycles.
const DEPTH_MAX: u8 = 3;

/// A systemd unit. Connection records store this type.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct Unit {
    pub(crate) name: String,
    /// The user whose service manager runs it, or `None` for the system's.
    uid: Option<u32>,
}

/// The output of `systemctl show`.
pub(super) struct Properties(String);

impl Unit {
    pub(crate) fn system(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            uid: None,
        }
    }

    /// Returns the service that a control group belongs to.
    pub(super) fn from_control_group(path: &str) -> Option<Self> {
        let uid = path
            .split_once("/user@")
            .and_then(|(_, rest)| rest.split('.').next()?.parse().ok());
        let name = path
            .rsplit('/')
            .next()
            .filter(|name| name.ends_with(".service") && has_systemd())?;
        Some(Self {
            name: name.to_owned(),
            uid,
        })
    }

    /// Lists the services whose names match one of the patterns, separately for the system's
    /// service manager and each user's.
    pub(super) fn matching(
        patterns: &[&str],
        listing: &mut Listing,
    ) -> Vec<Inspection<BTreeSet<Self>>> {
        if !has_systemd() {
            return Vec::new();
        }

        let mut listings = vec![Self::matching_in_manager(None, patterns)];
        for session in listing.entries(Path::new("/run/user")) {
            if may_exist(session.join("systemd/private"))
                && let Some(uid) = session
                    .file_name()
                    .and_then(|name| name.to_str()?.parse().ok())
            {
                listings.push(Self::matching_in_manager(Some(uid), patterns));
            }
        }
        listings
    }

    /// Asks one user's service manager, or the system's, for both its loaded and installed units.
    fn matching_in_manager(uid: Option<u32>, patterns: &[&str]) -> Inspection<BTreeSet<Self>> {
        let subject = match uid {
            Some(uid) => format!("the services of user {uid}"),
            None => "the system's services".to_owned(),
        };
        let list = |verb: &str| {
            let words = verb
                .split(' ')
                .chain(["--type=service", "--plain", "--no-legend"]);
            systemctl(uid, words.chain(patterns.iter().copied()))
        };
        let loaded = list("list-units --all").query(&subject)?;
        let installed = list("list-unit-files")
            .search(&subject)?
            .unwrap_or_default();

        Ok(loaded
            .lines()
            .chain(installed.lines())
            .filter_map(|line| line.split_whitespace().next())
            // Skip templates such as `baker@.service`, which can't run themselves.
            .filter(|name| !name.contains("@."))
            .map(|name| Self {
                name: name.to_owned(),
                uid,
            })
            .collect())
    }

    pub(crate) fn user(&self) -> Option<Uid> {
        self.uid.map(Uid::from_raw)
    }

    pub(crate) fn systemctl(&self, verb: &str) -> ShellCommand {
        systemctl(self.uid, verb.split(' ').chain([&*self.name]))
    }

    /// Reads a comma-separated list of properties.
    pub(super) fn show(&self, properties: &str) -> Inspection<Properties> {
        self.systemctl(&format!("show -p {properties}"))
            .query(&self.name)
            .map(Properties)
    }

    pub(super) fn property(&self, name: &str) -> Inspection<String> {
        self.systemctl(&format!("show --value -p {name}"))
            .query(&self.name)
    }

    /// Returns the units that these comma-separated dependency properties name.
    pub(super) fn related(&self, properties: &str) -> Inspection<BTreeSet<Self>> {
        Ok(self
            .property(properties)?
            .split_whitespace()
            .map(|name| Self {
                name: name.to_owned(),
                uid: self.uid,
            })
            .collect())
    }

    pub(crate) fn exists(&self) -> Inspection<bool> {
        Ok(self.property("LoadState")? == "loaded")
    }

    pub(crate) fn is_active(&self) -> Inspection<bool> {
        Ok(matches!(
            &*self.property("ActiveState")?,
            "active" | "reloading"
        ))
    }

    pub(crate) fn is_enabled(&self) -> Inspection<bool> {
        // `is-enabled` has the current state, but also fails for a unit that is disabled or has no
        // file. The cached property tells those cases from a failure of systemd.
        let state = self
            .systemctl("is-enabled")
            .query(&self.name)
            .or_else(|_| self.property("UnitFileState"))?;
        Ok(state == "enabled")
    }

    /// Returns whether the unit is installed, but disabled or masked.
    pub(super) fn is_switched_off(&self) -> Inspection<bool> {
        if self.property("LoadState")? == "not-found" {
            return Ok(false);
        }

        // For these states, `is-enabled` fails without an error message.
        Ok(self.systemctl("is-enabled").search(&self.name)?.is_none())
    }

    pub(super) fn is_boot_target(&self) -> bool {
        BOOT_TARGETS.contains(&&*self.name)
    }

    /// Returns whether it is enabled, or pulled in by a unit that is.
    pub(super) fn starts_at_boot(&self) -> Inspection<bool> {
        let mut units = BTreeSet::from([self.clone()]);
        for _ in 0..DEPTH_MAX {
            let mut starters = BTreeSet::new();
            for unit in &units {
                if unit.is_boot_target() || unit.is_enabled()? {
                    return Ok(true);
                }
                starters.extend(unit.related("WantedBy,RequiredBy,BoundBy,UpheldBy,TriggeredBy")?);
            }
            units = starters;
        }
        Ok(false)
    }

    /// Returns the user who must log in before this unit can start, because their service manager
    /// doesn't linger.
    pub(crate) fn waits_for_login(&self) -> Option<String> {
        let name = account(self.user()?)?.name;
        if Path::new("/var/lib/systemd/linger").join(&name).exists() {
            return None;
        }
        Some(name)
    }

    /// Searches the scripts that `ExecStart=` names for a regular expression, outside of comments,
    /// and says where it is. The line itself isn't quoted, because it may contain a password.
    pub(super) fn locate_in_script(&self, pattern: &str) -> Inspection<Option<String>> {
        // A user's unit can name any path, so search with that user's permissions, not root's.
        let reader = self.user().unwrap_or_else(Uid::effective);
        let pattern = format!("^[^#]*({pattern})");
        let exec_start = self.property("ExecStart")?;
        let paths = exec_start
            .split([' ', '='])
            .filter(|word| word.starts_with('/') && may_exist(word));

        for path in BTreeSet::from_iter(paths) {
            let grep = [
                "grep", "-nIE", "-m1", "-D", "skip", "-d", "skip", &pattern, path,
            ];
            if let Some(found) = ShellCommand::for_user(reader, grep).search(&self.name)?
                && let Some((number, _)) = found.split_once(':')
            {
                return Ok(Some(format!("line {number} of {path}")));
            }
        }
        Ok(None)
    }

    /// Says where this unit's files make it depend on `other`.
    pub(super) fn locate_dependency(&self, other: &Self) -> String {
        let files = self.systemctl("cat").query(&self.name).ok();
        files
            .and_then(|files| find_dependency(&files, &other.name))
            .unwrap_or_else(|| format!("the dependencies of {}", self.name))
    }
}

impl Properties {
    pub(super) fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .lines()
            .filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='))
    }
}

pub(crate) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Returns false only if a path is known not to exist.
pub(super) fn may_exist(path: impl AsRef<Path>) -> bool {
    path.as_ref().try_exists().unwrap_or(true)
}

fn systemctl<'a>(uid: Option<u32>, words: impl Iterator<Item = &'a str>) -> ShellCommand {
    let words = Vec::from_iter(words);
    let Some(uid) = uid else {
        return ShellCommand::for_user(Uid::effective(), [&["systemctl"], &*words].concat());
    };

    let runtime_dir = format!("XDG_RUNTIME_DIR=/run/user/{uid}");
    ShellCommand::for_user(
        Uid::from_raw(uid),
        [&["env", &runtime_dir, "systemctl", "--user"], &*words].concat(),
    )
}

/// Finds the lines that name a dependency in the output of `systemctl cat`, where a comment
/// introduces each file.
fn find_dependency(files: &str, dependency: &str) -> Option<String> {
    const DIRECTIVES: [&str; 6] = [
        "Requires",
        "Requisite",
        "BindsTo",
        "PartOf",
        "Wants",
        "Upholds",
    ];
    let from_template = dependency
        .split_once('@')
        .map(|(template, _)| format!("{template}@%i.service"));

    let is_dependency = |unit: &str| unit == dependency || Some(unit) == from_template.as_deref();

    let mut file = "";
    let mut places = Vec::new();
    for line in files.lines().map(str::trim) {
        if line.starts_with("# /") {
            file = line.trim_start_matches("# ");
        } else if let Some((directive, units)) = line.split_once('=')
            && DIRECTIVES.contains(&directive.trim())
            && units.split_whitespace().any(is_dependency)
        {
            places.push(format!("the line `{line}` in {file}"));
        }
    }

    if places.is_empty() {
        return None;
    }
    Some(places.join(" and "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dependency_is_traced_to_its_drop_in() {
        let files = "# /lib/baker@.service\n[Unit]\nRequires=node.service\n\n\
                     # /etc/override.conf\nAfter=signer@main.service\n\
                     BindsTo = signer@%i.service\n";
        assert_eq!(
            find_dependency(files, "signer@main.service").unwrap(),
            "the line `BindsTo = signer@%i.service` in /etc/override.conf"
        );
        assert_eq!(find_dependency(files, "dal-node.service"), None);
    }
}
