//! Creates, starts, resizes and inspects execs.

use api::node::{ExecStart, TerminalSize};
use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use docker_types::types::{ExecConfig, ExecCreateResponse, ExecInspect, ExecStartConfig, ProcessConfig};

use super::exec_process::Process;
use super::exec_table::{Exec, ExecTable};
use super::params;
use super::stdio::{Channel, Chunk, Framing, Stdio};
use crate::http::{ApiError, ApiVersion, Engine, Hijack, Json, Name, Query, Result};

pub async fn create(
    engine: Engine,
    Extension(table): Extension<ExecTable>,
    Name(name): Name,
    Json(config): Json<ExecConfig>,
) -> Result<(StatusCode, Json<ExecCreateResponse>)> {
    let Some((entrypoint, arguments)) = config.cmd.split_first() else {
        return Err(ApiError::bad_request("No exec command specified"));
    };
    let keys = params::detach_keys(&config.detach_keys)?;
    let (mut engine, container) = engine.locate(&name).await?;
    params::require_running(&container, "exec")?;

    let request = request(container.id.clone(), &config)?;
    let id = client::containers::create_exec(&mut engine, request.clone()).await?;
    let user = request.user.clone().or(container.spec.and_then(|spec| spec.user)).unwrap_or_default();
    let entrypoint = entrypoint.clone();
    let arguments = arguments.to_vec();
    let state = ExecInspect {
        id: id.clone(),
        process_config: ProcessConfig { tty: config.tty, entrypoint, arguments, privileged: config.privileged, user },
        open_stdin: config.attach_stdin,
        open_stderr: config.attach_stderr,
        open_stdout: config.attach_stdout,
        container_id: container.id,
        detach_keys: if config.detach_keys.is_empty() { String::new() } else { BASE64_STANDARD.encode(keys.bytes()) },
        ..ExecInspect::default()
    };

    table.insert(Exec::new(engine.caller().clone(), ExecStart { id: id.clone(), ..request }, state, keys))?;
    Ok((StatusCode::CREATED, Json(ExecCreateResponse { id })))
}

fn request(container: String, config: &ExecConfig) -> Result<ExecStart> {
    // As in Docker, a bare name does not cancel a value that precedes it.
    let mut env = config.env.clone();
    env.sort_by_key(|entry| entry.contains('='));
    let (env, unset_env) = docker_types::parse::environment(&env).map_err(ApiError::bad_request)?;

    Ok(ExecStart {
        container,
        args: config.cmd.clone(),
        env,
        unset_env,
        user: Some(config.user.clone()).filter(|user| !user.is_empty()),
        working_dir: Some(config.working_dir.clone()),
        tty: config.tty,
        stdin: config.attach_stdin,
        privileged: config.privileged,
        size: console_size(&config.console_size),
        ..ExecStart::default()
    })
}

fn console_size(size: &[u16]) -> Option<TerminalSize> {
    let &[rows @ (1..), columns @ (1..)] = size else { return None };
    Some(TerminalSize { rows: rows.into(), columns: columns.into() })
}

pub async fn start(
    engine: Engine,
    Extension(table): Extension<ExecTable>,
    Name(id): Name,
    version: ApiVersion,
    hijack: Hijack,
    Json(config): Json<ExecStartConfig>,
) -> Result<Response> {
    let exec = table.get(engine.caller(), &id)?;
    let container = exec.state.lock().container_id.clone();
    let (engine, container) = engine.locate(&container).await?;
    params::require_running(&container, "exec")?;
    let process = Process::claim(engine, exec, console_size(&config.console_size));
    if config.detach {
        return Ok(process.map_err(ApiError::conflict)?.start_detached().await.into_response());
    }

    // As in Docker, a second start is refused in the stream and not by the status. Compose starts its execs twice.
    let refuse = |message: String| {
        let chunk: Chunk = (Channel::Stdout, format!("{message}\r\n").into());
        Stdio { stdin: None, detach_keys: None, output: Box::pin(futures::stream::iter([chunk])) }
    };
    let framing = Framing::of(config.tty);
    Ok(hijack.stream(framing.content_type(version), move |connection| {
        process.map_or_else(refuse, Process::start).serve(connection, framing)
    }))
}

pub async fn resize(
    engine: Engine,
    Extension(table): Extension<ExecTable>,
    Name(id): Name,
    query: Query,
) -> Result<()> {
    let size = params::terminal_size(&query)?;
    table.get(engine.caller(), &id)?.size.send_replace(Some(size));
    Ok(())
}

pub async fn inspect(
    engine: Engine,
    Extension(table): Extension<ExecTable>,
    Name(id): Name,
) -> Result<Json<ExecInspect>> {
    Ok(Json(table.get(engine.caller(), &id)?.state.lock().clone()))
}
