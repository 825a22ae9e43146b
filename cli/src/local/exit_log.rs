//! Records a node's fatal error at the end of its log, and reads it back.
//!
//! ```text
//! quorate: the message, on one or more lines
//! quorate: cause="data_damaged"
//! quorate: exit_code=65
//! ```

use node::exit::{Cause, ExitError};
use serde_json::json;

use super::worker::exit_from_code;

const CAUSE_PREFIX: &str = "cause=";
const EXIT_CODE_PREFIX: &str = "exit_code=";

/// Appends the cause and the exit code to an error's message.
pub(crate) fn with_trailer(error: ExitError) -> ExitError {
    let message = format!(
        "{error}\n{CAUSE_PREFIX}{}\n{EXIT_CODE_PREFIX}{}",
        json!(error.cause),
        error.exit.code()
    );
    ExitError { message, ..error }
}

/// Extracts the error from the end of a node's log, if it ends with one.
pub(super) fn final_error(log: &str) -> Option<ExitError> {
    let mut error_lines = log
        .lines()
        .rev()
        .map_while(|line| line.strip_prefix("quorate: "))
        .peekable();

    let mut field = |prefix| {
        error_lines
            .next_if(|line| line.starts_with(prefix))?
            .strip_prefix(prefix)
    };
    let code = field(EXIT_CODE_PREFIX).and_then(|code| code.parse().ok());
    let cause = field(CAUSE_PREFIX).and_then(|cause| serde_json::from_str(cause).ok());

    // Another exit code ends the error of the previous run.
    let mut lines: Vec<_> = error_lines
        .take_while(|line| !line.starts_with(EXIT_CODE_PREFIX))
        .collect();
    lines.reverse();
    lines.dedup();
    if lines.is_empty() {
        return None;
    }

    let message = lines.join("\n");
    let cause = cause.unwrap_or(Cause::Other);
    Some(ExitError::new(exit_from_code(code), message).with_cause(cause))
}

#[cfg(test)]
mod tests {
    use node::exit::Exit;

    use super::*;

    fn logged(error: &ExitError) -> String {
        let message = with_trailer(error.clone()).message;
        message
            .lines()
            .map(|line| format!("quorate: {line}\n"))
            .collect()
    }

    #[test]
    fn only_the_last_error_is_read_back_and_its_text_does_not_decide_its_cause() {
        let earlier = ExitError::new(Exit::Damaged, "lost").with_cause(Cause::HistoryLost);
        let last = ExitError::new(Exit::Config, "one\nthis version reads");
        let both = logged(&earlier) + &logged(&last);

        assert_eq!(final_error(&logged(&earlier)), Some(earlier));
        assert_eq!(final_error(&both), Some(last));
        assert_eq!(final_error(&(both + "INFO started\n")), None);
    }
}
