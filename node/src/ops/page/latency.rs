//! The plot of how long signatures took in the last hour.

use std::time::Duration;

use maud::{Markup, html};

use crate::metrics::{MINUTES, Minute, Recent};

/// The size of one minute, and of the plot.
const WIDTH: usize = 10;
const HEIGHT: u32 = 100;

/// Shows the average and the slowest time of each minute.
pub(super) fn section(recent: &Recent) -> Markup {
    let minutes: Vec<&Minute> = recent.minutes.iter().collect();
    let signed: u64 = minutes.iter().map(|minute| u64::from(minute.signed)).sum();
    let slowest = minutes.iter().map(|minute| minute.slowest).max().unwrap_or_default();
    let first = MINUTES.saturating_sub(minutes.len());
    html! {
        section {
            h2 { "Time to sign, on this node" }
            @if signed == 0 {
                p { "Nothing was signed in the last hour." }
            } @else {
                p { "Signed in the last hour: " (signed) ". The slowest took " (text(slowest)) "." }
                figure {
                    svg viewBox=(format!("0 0 {} {HEIGHT}", MINUTES.saturating_mul(WIDTH)))
                        role="img" aria-label="Time to sign in each minute of the last hour" {
                        @for (index, minute) in (first..).zip(&minutes) {
                            (bar(index, minute.slowest, slowest, "slowest"))
                            (bar(index, average(minute), slowest, "average"))
                        }
                    }
                    figcaption {
                        span.slowest { "slowest" } " and " span.average { "average" }
                        " signature in each minute; the highest bar is " (text(slowest))
                    }
                }
            }
        }
    }
}

fn average(minute: &Minute) -> Duration {
    minute.total.checked_div(minute.signed).unwrap_or_default()
}

fn bar(index: usize, time: Duration, highest: Duration, class: &str) -> Markup {
    let height = time.saturating_mul(HEIGHT).as_micros().checked_div(highest.as_micros()).unwrap_or_default();
    let height = u32::try_from(height).unwrap_or(HEIGHT).min(HEIGHT);
    html! {
        rect class=(class) x=(index.saturating_mul(WIDTH)) y=(HEIGHT.saturating_sub(height))
            width=(WIDTH.saturating_sub(2)) height=(height) {}
    }
}

fn text(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1000.0)
}
