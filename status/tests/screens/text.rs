//! Tests styles, wrapping and tables.

use anstream::adapter::strip_str;
use status::text::{Screen, Style, Table, Text};
use status::{Code, Problem, Severity};

#[test]
fn only_styles_emit_terminal_codes() {
    let text = Text::new(Style::Success, "a\x1b[2J\r\u{9b}\u{a0}b");
    assert_eq!(
        text.render(Some(80)),
        "\x1b[32ma\\u{1b}[2J\\u{d}\\u{9b}\\u{a0}b\x1b[0m"
    );
}

#[test]
fn prose_wraps_only_on_a_terminal_and_keeps_its_indentation() {
    let prose = "\n  one two three four\n";
    assert_eq!(Text::plain(prose).render(None), prose);
    assert_eq!(
        Text::plain(prose).render(Some(12)),
        "\n  one two\n  three four\n"
    );
}

#[test]
fn commands_and_keys_are_never_broken() {
    for (style, whole) in [
        (Style::Command, "ufw allow from 10.0.0.1"),
        (Style::Verbatim, "  /a path/with spaces "),
        (Style::Plain, "`ufw allow from 10.0.0.1`,"),
        (Style::Plain, "    ufw allow from 10.0.0.1"),
        (Style::Plain, "run: timedatectl set-ntp true"),
        (Style::Plain, "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx"),
        (Style::Plain, "--secret-key-file"),
    ] {
        let rendered = Text::new(style, whole).render(Some(8));
        assert_eq!(strip_str(&rendered).to_string(), whole);
    }
}

#[test]
fn columns_line_up_whatever_the_cells_contain() {
    let mut table = Table::with_header(["NODE", "STATE"]);
    table.row([Text::new(Style::Error, "zürich"), Text::plain("is\ndown")]);
    table.row([Text::plain("a\tb"), Text::default()]);

    let plain = strip_str(&table.render()).to_string();
    assert_eq!(plain, "NODE     STATE\nzürich   is down\na\\u{9}b\n");
}

#[test]
fn a_slashing_risk_is_red_and_labeled_and_its_command_stays_whole() {
    let mut problem = Problem::new(Code::Other, Severity::Stake, "Another signer is running");
    problem
        .commands
        .push("systemctl disable --now octez-signer".to_owned());
    let mut screen = Screen::new(Some(30));
    screen.problems([&problem]);

    assert!(screen.lines()[0].contains("\x1b[31m"));
    let plain: Vec<_> = screen
        .lines()
        .iter()
        .map(|line| strip_str(line).to_string())
        .collect();
    assert_eq!(
        plain,
        [
            "1. [slashing risk] Another",
            "   signer is running.",
            "     systemctl disable --now octez-signer"
        ]
    );
    assert_eq!(screen.lines_within(3), 2, "the command takes two rows");
}
