//! Checks the current example file, and those of all released versions, against the parser.

use std::fmt::Write as _;

use super::*;
use test_kit::releases::releases;

const CURRENT: &str = "../deploy/node.toml";

/// Returns the example file, and those of all released versions.
fn examples() -> Vec<(PathBuf, String)> {
    let current = Path::new(env!("CARGO_MANIFEST_DIR")).join(CURRENT);
    releases()
        .into_iter()
        .map(|release| release.join("node.toml"))
        .chain([current])
        .map(|file| (file.clone(), std::fs::read_to_string(file).unwrap()))
        .collect()
}

/// Released defaults never change. Two did change after build 5d0fd31, so its file sets them
/// explicitly.
#[test]
fn the_example_files_show_the_defaults_r34() {
    for (file, text) in examples() {
        assert_shows_defaults(&file, &text);
    }
}

/// Asserts that uncommenting the documented defaults doesn't change the configuration.
fn assert_shows_defaults(file: &Path, text: &str) {
    let config = Config::parse(text, Path::new(FILE)).unwrap();
    let mut uncommented = String::new();
    for line in text.lines() {
        // A line like `# name = value` is a setting. Ordinary comments never look like this.
        let setting = line.strip_prefix("# ").filter(|rest| {
            let name = rest.split_once(" = ").map(|(name, _)| name);
            let word = |name: &str| name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
            name.is_some_and(word)
        });
        // These have no default, or one that depends on other settings.
        let without_default = [
            "rollback_guard_file",
            "audit_file",
            "name",
            "baker",
            "octez_node",
            "heartbeat_url",
            "certificate",
            "key =",
            "dir",
        ];
        match setting
            .filter(|setting| !without_default.iter().any(|name| setting.starts_with(name)))
        {
            Some(setting) => writeln!(uncommented, "{setting}").unwrap(),
            None => writeln!(uncommented, "{line}").unwrap(),
        }
    }

    assert!(
        uncommented.contains("\nheartbeat_ms = 100\n")
            && uncommented.contains("\nformat = \"text\"\n")
    );
    let mut defaults = Config::parse(&uncommented, Path::new(FILE)).unwrap();
    // The example shows the default of `sign_timeout_ms` for HSMs, and describes that for devices.
    defaults.times.device_timeout = config.times.device_timeout;
    assert_eq!(defaults, config, "{}", file.display());
}

/// Returns the names of all settings and tables, without the tables that contain them.
pub(super) fn settings(table: &dyn Fn(&str) -> String) -> BTreeSet<String> {
    setting_paths(table)
        .iter()
        .filter_map(|path| path.rsplit('.').next())
        .map(str::to_owned)
        .collect()
}

/// Returns the dotted paths of all settings and tables, which serde lists when it rejects an
/// unknown field. `table` wraps a line of TOML in the table to explore.
pub(super) fn setting_paths(table: &dyn Fn(&str) -> String) -> BTreeSet<String> {
    let reported = parse(&table("unknown = 1")).unwrap_err();
    let texts = reported.errors.iter().map(|error| error.text.as_str());
    let known = texts.filter_map(|text| text.strip_prefix("unknown field `unknown`, expected "));
    let mut found = BTreeSet::new();
    for name in known.flat_map(|text| text.split('`').skip(1).step_by(2)) {
        found.insert(name.to_owned());

        let in_table = setting_paths(&|line| table(&format!("{name} = {{ {line} }}")));
        let in_array = setting_paths(&|line| table(&format!("{name} = [{{ {line} }}]")));
        found.extend(
            in_table
                .union(&in_array)
                .map(|path| format!("{name}.{path}")),
        );
    }
    found
}

#[test]
fn every_released_setting_exists_r34() {
    let settings = settings(&str::to_owned);
    for (file, text) in examples() {
        for line in text.lines() {
            // Also those in comments, such as `#   token = "baker-1"   the label`.
            let line = line.trim_start_matches(['#', ' ']);
            let name = line.split_once(" = ").map_or("", |(name, _)| name);
            let is_name = |char: char| char.is_ascii_lowercase() || char == '_';
            let exists = settings.contains(name) || !name.chars().all(is_name) || name.is_empty();
            assert!(exists, "{name} of {}", file.display());
        }
    }
}
