//! Runs the commands that write and load the dump of a volume, in the container that its hooks would use.
//!
//! The shim kills a command when its connection closes, so dropping a future here stops the command.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use model::{ContainerId, Hook};
use tokio::sync::{Notify, mpsc};
use volume::shadow_copies::Purpose;

use super::{Captures, VolumeHooks};
use crate::containers::{HookInput, RunningHook};
use crate::shim_client::{Event, SessionInput, SessionOutput};
use crate::{Error, Result};

/// The size of the parts in which a dump is passed on. Commands write a few kilobytes at a time.
const PART_BYTES: usize = 1 << 20;
/// How much of the end of a command's standard error is quoted. The leader cuts an error at 1,100 bytes.
const QUOTED_BYTES: usize = 600;
const STOPPED: &str = "was cut short, because the container has stopped";

/// The `dump` or `restore` command of a volume, and the container that runs it.
pub struct DumpCommand<'a> {
    captures: &'a Captures,
    hooks: &'a VolumeHooks,
    container: ContainerId,
    /// The key in `x-orca-backup`.
    key: &'static str,
    arguments: &'a [String],
}

impl Captures {
    /// Chooses the container for the command `key` of a volume.
    ///
    /// # Errors
    /// Fails if no suitable container is running.
    pub fn dump_command<'a>(
        &'a self,
        hooks: &'a VolumeHooks,
        key: &'static str,
        arguments: &'a [String],
    ) -> Result<DumpCommand<'a>> {
        let container = self.choose_container(hooks).ok_or_else(|| {
            hooks.failure(format!(
                "no running container can run the command `{key}` of x-orca-backup; start its service, which must \
                 mount the volume and belong to the stack or project that declares the command"
            ))
        })?;
        Ok(DumpCommand { captures: self, hooks, container, key, arguments })
    }

    /// Runs `dump` between the hooks `before` and `after`. If this future is dropped, `after` runs in the background.
    ///
    /// # Errors
    /// Fails if a hook or `dump` fails.
    pub async fn between_hooks(&self, hooks: &VolumeHooks, dump: impl Future<Output = Result<()>>) -> Result<()> {
        if hooks.commands.before.is_empty() && hooks.commands.after.is_empty() {
            return dump.await;
        }

        let _postponed = NotifyOnDrop(&self.hook_postponed);
        let _claim = self.shadow_copies.claim(&hooks.volume, Purpose::Backup, Duration::ZERO).await?;

        let mut after = Vec::new();
        let mut ended = self.run_before(std::slice::from_ref(hooks), &mut after).await;
        if ended.is_ok() {
            ended = dump.await;
        }
        let cleaned = self.run_all_after(&mut after).await;
        ended.and(cleaned)
    }
}

struct NotifyOnDrop<'a>(&'a Notify);

impl Drop for NotifyOnDrop<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl DumpCommand<'_> {
    /// Runs the command, and sends its standard output to `parts`. The output is complete only if this succeeds.
    /// The caller must drop this future if the receiver fails.
    ///
    /// # Errors
    /// Fails if the command fails, prints nothing at all, or prints nothing for the timeout of the hooks.
    pub async fn read(&self, parts: mpsc::Sender<Bytes>) -> Result<()> {
        let RunningHook { session, exec } = self.start(HookInput::Closed).await?;
        let mut output = Output::new(session.output);
        let limit = self.hooks.commands.timeout;

        let mut part = BytesMut::with_capacity(PART_BYTES);
        let mut is_empty = true;
        let code = loop {
            let Ok(next) = tokio::time::timeout(limit, output.next()).await else {
                return Err(self.failure(&format!("printed nothing for {limit:?} (raise `timeout`)"), &output));
            };
            let bytes = match next {
                Next::Stdout(bytes) => bytes,
                Next::Exit(code) => break code,
            };

            is_empty &= bytes.is_empty();
            if part.len() + bytes.len() > PART_BYTES {
                let full = std::mem::replace(&mut part, BytesMut::with_capacity(PART_BYTES));
                pass_on(&parts, full).await;
            }
            part.extend_from_slice(&bytes);
        };

        self.check_exit(exec, code, &output)?;
        if is_empty {
            return Err(self.failure("wrote no dump to its standard output", &output));
        }
        pass_on(&parts, part).await;
        Ok(())
    }

    /// Runs the command with `parts` as its standard input. The input is closed only once `download`, which fills
    /// `parts`, has succeeded. Otherwise the command is killed, so that it cannot take a part of a dump for the whole.
    ///
    /// # Errors
    /// Fails if `download` or the command fails, or if the command exits before the end of its input.
    pub async fn write<E: From<Error>>(
        &self,
        parts: mpsc::Receiver<Bytes>,
        download: impl Future<Output = std::result::Result<(), E>>,
    ) -> std::result::Result<(), E> {
        let RunningHook { session, exec } = self.start(HookInput::Open).await?;
        let mut input = session.input;
        let mut output = Output::new(session.output);
        let has_exited = AtomicBool::new(false);

        let send = async {
            tokio::try_join!(download, async { self.feed(&mut input, parts, &has_exited).await.map_err(E::from) })?;
            // If the command is gone, its exit status says more.
            let _ = input.close_stdin().await;
            Ok::<_, E>(())
        };
        let wait = async {
            let code = output.exit().await;
            has_exited.store(true, Ordering::Relaxed);
            self.check_exit(exec, code, &output).map_err(E::from)
        };
        tokio::try_join!(wait, send).map(drop)
    }

    async fn feed(
        &self,
        input: &mut SessionInput,
        mut parts: mpsc::Receiver<Bytes>,
        has_exited: &AtomicBool,
    ) -> Result<()> {
        while let Some(part) = parts.recv().await {
            if has_exited.load(Ordering::Relaxed) {
                return Err(self.error("exited before it had read the whole dump"));
            }
            input.stdin(&part).await.map_err(|_| self.error(STOPPED))?;
        }
        Ok(())
    }

    async fn start(&self, input: HookInput) -> Result<RunningHook> {
        // No command can start while a snapshot or a standby has paused the container.
        let _locked = self.captures.lock(&self.hooks.volume).await?;

        let hook = Hook { command: self.arguments.to_vec(), ..Hook::default() };
        let started = self.captures.containers.start_hook(self.container, &hook, input).await;
        started.map_err(|error| self.error(&format!("failed to run: {error}")))
    }

    fn check_exit(&self, exec: String, code: Option<u8>, output: &Output) -> Result<()> {
        let code = code.ok_or_else(|| self.failure(STOPPED, output))?;
        self.captures.containers.end_hook(self.container, exec, code);

        if code == 0 { Ok(()) } else { Err(self.failure(&format!("exited with status {code}"), output)) }
    }

    /// Describes a problem, followed by the end of the command's standard error.
    fn failure(&self, problem: &str, output: &Output) -> Error {
        let quoted = String::from_utf8_lossy(&output.errors);
        let quoted = Vec::from_iter(quoted.split_whitespace()).join(" ");
        if quoted.is_empty() { self.error(problem) } else { self.error(&format!("{problem}: {quoted}")) }
    }

    fn error(&self, problem: &str) -> Error {
        let container = self.container.short();
        self.hooks.failure(format!("the x-orca-backup command `{}` in container {container} {problem}", self.key))
    }
}

/// Sends a part of a dump. Never returns if the upload has failed, because its error says why.
async fn pass_on(parts: &mpsc::Sender<Bytes>, part: BytesMut) {
    if parts.send(part.freeze()).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// What a command has done next.
enum Next {
    Stdout(Bytes),
    /// The exit status, or `None` if the shim is gone.
    Exit(Option<u8>),
}

/// The output of a command.
struct Output {
    session: SessionOutput,
    /// The end of its standard error.
    errors: Vec<u8>,
}

impl Output {
    fn new(session: SessionOutput) -> Self {
        Self { session, errors: Vec::new() }
    }

    async fn next(&mut self) -> Next {
        loop {
            match self.session.next().await {
                Ok(Some(Event::Stdout(bytes))) => return Next::Stdout(bytes),
                Ok(Some(Event::Stderr(bytes))) => {
                    self.errors.extend_from_slice(&bytes);
                    self.errors.drain(..self.errors.len().saturating_sub(QUOTED_BYTES));
                }
                Ok(Some(Event::Exit { code, .. })) => return Next::Exit(Some(code)),
                Ok(Some(Event::Dropped { .. } | Event::Refused(_)) | None) | Err(_) => return Next::Exit(None),
            }
        }
    }

    /// Discards the standard output, and returns the exit status.
    async fn exit(&mut self) -> Option<u8> {
        loop {
            if let Next::Exit(code) = self.next().await {
                return code;
            }
        }
    }
}
