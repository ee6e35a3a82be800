//! Progress of long commands, on standard error. Nothing is shown unless that is a terminal.

use std::time::Duration;

pub use indicatif::ProgressBar;
use indicatif::{ProgressFinish, ProgressStyle};

/// The interval at which the elapsed time is redrawn while there is no other progress.
const REDRAW: Duration = Duration::from_millis(250);

/// Shows a bar of `total` steps, such as `bar("restoring", 120, "files")`. It is erased when it is dropped.
pub fn bar(activity: &str, total: usize, unit: &str) -> ProgressBar {
    show_bar(
        ProgressBar::new(total as u64),
        &format!("{activity} {{bar:30}} {{pos}}/{{len}} {unit}, {{elapsed}} {{msg}}"),
    )
}

/// Shows a spinner for work of unknown size. The spinner is erased when the returned value is dropped.
pub fn spinner(activity: &str) -> ProgressBar {
    show_bar(ProgressBar::new_spinner(), &format!("{{spinner}} {activity}, {{elapsed}} {{msg}}"))
}

fn show_bar(bar: ProgressBar, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = bar.with_style(style).with_finish(ProgressFinish::AndClear);
    if !bar.is_hidden() {
        bar.enable_steady_tick(REDRAW);
    }
    bar
}
