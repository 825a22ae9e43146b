//! Tests the layout of the text and HTML overviews, and what each audience gets to see.

use status::text::Screen;
use status::{Code, Outlook, Overview, Problem, Reason, Severity, Status, page};

use crate::cluster::{dead, key, refuse, silent};
use crate::facts;
use crate::situations::SITUATIONS;

fn render(overview: &Overview, width: Option<usize>, verbose: bool) -> Screen {
    let mut screen = Screen::new(width);
    overview.render(&mut screen, verbose);
    screen
}

/// Renders a status as the CLI does, including the trip through JSON, but without styles.
pub(crate) fn plain_text(status: &Status, width: usize, verbose: bool) -> String {
    let json = serde_json::to_string(&Overview::for_admin(status)).unwrap();
    let overview: Overview = serde_json::from_str(&json).unwrap();
    let styled = render(&overview, Some(width), verbose).to_string();

    let mut parts = styled.split("\x1b[");
    let mut plain = parts.next().unwrap().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_digit());
        plain.push_str(rest.strip_prefix('m').unwrap());
    }
    plain
}

#[test]
fn every_screen_fits_80_columns_even_with_long_names() {
    for (name, _) in SITUATIONS {
        let mut long_names = facts(name);
        for node in &mut long_names.nodes {
            node.name = node.name.repeat(10);
        }

        for facts in [facts(name), long_names] {
            for line in plain_text(&Status::new(facts), 80, true).lines() {
                // Commands and words stay whole, so that they can be copied.
                let is_whole = line.starts_with("     ")
                    || line.trim_start().starts_with('`')
                    || !line.trim_start().contains(' ');
                assert!(line.chars().count() <= 80 || is_whole, "{name}: {line}");
            }
        }
    }
}

#[test]
fn a_command_in_backticks_is_never_broken() {
    let command = "`quorate key edit KEY --kind block,attestation`,";
    let mut facts = facts("healthy");
    silent(&mut facts, 360);
    let reply = format!("allow it with {command} then retry");
    refuse(&mut facts, Reason::KindNotAllowed, 60, &reply);
    let status = Status::new(facts);

    for width in 40..=100 {
        let text = plain_text(&status, width, false);
        let (_, fix) = text.split_once("The last reply was:").unwrap();
        let (fix, _) = fix.split_once("retry").unwrap();

        assert!(fix.contains(command), "{width}: {fix}");
    }
}

#[test]
fn control_characters_from_outside_are_escaped() {
    let hostile = "a\x1b[2J\r\t\u{9b}\u{202e}\nforged";
    let mut facts = facts("healthy");
    silent(&mut facts, 360);
    refuse(&mut facts, Reason::KindNotAllowed, 60, hostile);
    dead(&mut facts, 3).name = hostile.to_owned();
    facts.nodes[1].facts.diagnostics.health_checks.clear();
    facts.connect_command = Some(hostile.to_owned());
    facts.page_url = Some(hostile.to_owned());
    facts.member = hostile.to_owned();

    let text = plain_text(&Status::new(facts), 200, true);
    assert!(text.contains(r"\u{1b}[2J"), "{text}");
    assert!(!text.contains(['\x1b', '\r', '\t', '\u{9b}', '\u{202e}']));
    assert!(!text.contains("\nforged"), "{text}");
}

#[test]
fn raft_internals_require_verbose_output_and_the_admin_socket() {
    let status = Status::new(facts("healthy"));
    let public = render(&Overview::new(&status), Some(80), true).to_string();

    for internal in ["term 4", "log format 2", "APPLIED", &status.member] {
        assert!(plain_text(&status, 80, true).contains(internal));
        assert!(!plain_text(&status, 80, false).contains(internal));
        assert!(!public.contains(internal));
    }
}

#[test]
fn piped_output_keeps_the_member_line_even_for_an_older_node() {
    let json = serde_json::to_string(&Status::new(facts("healthy"))).unwrap();
    let status: Status = serde_json::from_str(&json).unwrap();

    let text = render(&Overview::for_admin(&status), None, false).to_string();
    assert!(text.contains("\nmember: 10.0.0.2:7101#0202\n"), "{text}");
    assert!(text.contains("9812 attestations"), "{text}");
}

#[test]
fn a_baker_host_does_not_repeat_commands_from_a_node() {
    let mut facts = facts("attestations refused");
    dead(&mut facts, 3);
    let overview = Overview::new(&Status::new(facts)).for_baker_host("http://paris/".to_owned());

    let text = render(&overview, Some(80), false).to_string();
    assert!(
        !text.contains("--kind") && !text.contains("invite"),
        "{text}"
    );
    assert!(text.contains("http://paris/"), "{text}");
}

#[test]
fn expected_refusals_of_the_observation_period_are_hidden() {
    for name in ["silent levels", "healthy"] {
        let expected = Status::new(facts(name));
        let mut facts = facts(name);
        refuse(&mut facts, Reason::BelowFirstLevel, 30, "high watermark");
        let status = Status::new(facts);

        assert_eq!(page(&status, "noon"), page(&expected, "noon"));
        assert_eq!(status.cluster_screen(), expected.cluster_screen());
        assert_eq!(status.unsigned.len(), 1, "the JSON output still lists them");
    }
}

#[test]
fn the_strip_keeps_advancing_without_an_octez_node() {
    let mut facts = facts("baker off, and the chain cannot be seen");
    facts.chain = None;

    let text = plain_text(&Status::new(facts), 80, false);
    assert!(text.contains(&format!("▄{}\n", "·".repeat(14))), "{text}");
    assert!(text.contains("up to about"), "{text}");
}

#[test]
fn the_page_shows_dead_nodes_before_keys() {
    let mut facts = facts("dead node");
    facts
        .enrolled
        .extend((1..4).map(key).map(|key| (key.hash, key)));

    let html = page(&Status::new(facts), "noon");
    let positions = [
        "ohio: unreachable",
        "</header>",
        "data-code",
        "<table",
        "Consensus key",
    ]
    .map(|text| html.find(text).unwrap());
    assert!(positions.is_sorted(), "{positions:?}");
}

#[test]
fn only_a_node_with_a_quorum_speaks_for_its_cluster() {
    let overview = |name| Overview::new(&Status::new(facts(name))).for_baker_host(String::new());
    assert!(!overview("dead node").is_partial);

    let isolated = overview("two dead nodes");
    assert!(isolated.is_partial);
    assert_eq!(isolated.headline.outlook, Outlook::Bad);
    assert!(!isolated.headline.title.contains("this node"));
}

#[test]
fn a_local_problem_can_only_make_the_headline_worse() {
    for (name, _) in SITUATIONS {
        let status = Status::new(facts(name));
        for (severity, at_best) in [
            (Severity::Stake, Outlook::Bad),
            (Severity::Now, Outlook::Bad),
            (Severity::Later, Outlook::Warning),
            (Severity::Nothing, Outlook::Good),
        ] {
            let mut headline = status.signing.clone();
            headline.include(&Problem::new(Code::Other, severity, "A local problem"));
            assert_eq!(
                headline.outlook,
                status.signing.outlook.max(at_best),
                "{name}"
            );
        }

        let mut headline = status.signing.clone();
        if let Some(known) = status.problems().first() {
            headline.include(known);
        }
        assert_eq!(headline, status.signing, "{name}");
    }
}

#[test]
fn a_baker_host_is_named_together_with_its_address() {
    let mut facts = facts("healthy");
    let address = *facts.nodes[0]
        .facts
        .diagnostics
        .health_checks
        .keys()
        .next()
        .unwrap();
    facts.nodes[0].facts.diagnostics.host_names = [(address, "oven".parse().unwrap())].into();
    facts.nodes[1].facts.diagnostics.health_checks.clear();

    let text = plain_text(&Status::new(facts), 200, true);
    for context in ["The load balancer on", "Baker host:"] {
        assert!(
            text.contains(&format!("{context} oven ({address})")),
            "{text}"
        );
    }
}

#[test]
fn a_dead_node_is_visible_on_a_small_terminal_with_any_number_of_keys() {
    for key_count in [1, 3, 1000] {
        let mut facts = facts("dead node");
        facts
            .enrolled
            .extend((1..key_count).map(key).map(|key| (key.hash, key)));
        let overview = Overview::new(&Status::new(facts));

        let mut screen = render(&overview, Some(80), false);
        screen.keep_verdict_within(23);

        let visible = screen.lines().rchunks(23).next().unwrap().join("\n");
        assert!(
            visible
                .to_lowercase()
                .contains(&overview.headline.title.to_lowercase()),
            "{visible}"
        );
        assert!(
            visible.contains(&overview.problems[0].diagnosis),
            "{visible}"
        );
    }
}

#[test]
fn keys_that_have_never_signed_get_no_strip() {
    let text = plain_text(&Status::new(facts("new keys registered")), 80, false);
    assert_eq!(text.matches("levels up to").count(), 1, "{text}");
}

#[test]
fn notes_follow_the_nodes_in_a_terminal_but_not_in_a_pipe() {
    let mut overview = Overview::new(&Status::new(facts("dead node")));
    overview.add_problem(Problem::new(Code::NoBackup, Severity::Little, "A note"));

    for (width, order) in [
        (Some(80), ["is unreachable", "NODE", "2. [note]"]),
        (None, ["is unreachable", "2. [note]", "NODE"]),
    ] {
        let text = render(&overview, width, false).to_string();
        assert!(
            order.map(|part| text.find(part).unwrap()).is_sorted(),
            "{text}"
        );
    }
}
