//! The keys of an attached `up`, and the line below the logs that lists them.

use compose::project::LoadedProject;
use compose::settings;
use compose::watch::{WatchHooks, WatchOptions, WatchSession};

use crate::client::Client;
use crate::error::Result;
use crate::output::options::{self, Style};
use crate::output::screen::{Live, Priority, Row, Stream, View};
use crate::output::terminal::{self, Keys};

enum Choice {
    Detach,
    ToggleWatch,
}

struct MenuLine {
    is_watching: bool,
}

impl View for MenuLine {
    fn rows(&self, _: usize) -> Vec<Row> {
        let verb = if self.is_watching { "Disable" } else { "Enable" };
        let keys = format!("w {verb} Watch   d Detach");
        vec![Row::new(Priority::Finished, String::new()), Row::new(Priority::Pinned, keys)]
    }

    fn is_kept(&self) -> bool {
        false
    }
}

/// Runs `watching`, and the menu unless `flag`, the value of `--menu`, or the environment disables it. Returns when the
/// user detaches or the watch fails.
pub async fn run(
    flag: Option<bool>,
    client: &mut Client,
    loaded: &LoadedProject,
    mut watching: Option<WatchSession>,
    watch_options: WatchOptions,
) -> Result<()> {
    if !is_enabled(flag) {
        return watch(watching, client, loaded).await;
    }

    let mut keys = Keys::open();
    let line = Live::open(Stream::Stderr, MenuLine { is_watching: watching.is_some() });
    loop {
        let is_watching = watching.is_some();
        line.update(|line| line.is_watching = is_watching);
        let choice = tokio::select! {
            failed = watch(watching.take(), client, loaded) => return failed,
            choice = next_choice(&mut keys) => choice,
        };

        match choice {
            Choice::Detach => return Ok(()),
            Choice::ToggleWatch if is_watching => client.announce("Watch disabled"),
            Choice::ToggleWatch => match WatchSession::new(loaded, watch_options) {
                Ok(session) => watching = Some(session),
                Err(error) => options::warn(&error.to_string()),
            },
        }
    }
}

fn is_enabled(flag: Option<bool>) -> bool {
    flag.unwrap_or_else(|| settings::get("COMPOSE_MENU").is_none_or(|value| settings::compose_bool(&value)))
        && options::style() == Style::Tty
        && terminal::stdin_is_terminal()
        && Stream::Stdout.can_redraw()
        && Stream::Stderr.can_redraw()
}

async fn watch(session: Option<WatchSession>, client: &mut Client, loaded: &LoadedProject) -> Result<()> {
    match session {
        Some(session) => Box::pin(session.run(client, loaded)).await,
        None => std::future::pending().await,
    }
}

async fn next_choice(keys: &mut Keys) -> Choice {
    loop {
        match keys.read().await {
            b'd' => return Choice::Detach,
            b'w' => return Choice::ToggleWatch,
            // People press Enter to separate log lines.
            b'\n' => eprintln!(),
            _ => {}
        }
    }
}
