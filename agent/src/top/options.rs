//! Parses the ps(1) arguments of `top` into columns and their headers. Pure.

use super::Column;
use crate::{Error, Result};

type Columns = Vec<(Column, String)>;

fn titled(columns: &[Column]) -> Columns {
    columns.iter().map(|column| (*column, column.title().to_owned())).collect()
}

/// Pairs each column with its header in the predefined ps(1) formats, such as `-f`. These label the user and command
/// columns differently than `-o` does.
fn with_format_titles(columns: &[Column]) -> Columns {
    let title = |column: &Column| match column {
        Column::User => "UID",
        Column::Args | Column::Comm => "CMD",
        other => other.title(),
    };
    columns.iter().map(|column| (*column, title(column).to_owned())).collect()
}

fn full() -> Columns {
    use Column::{Args, CpuInteger, Pid, Ppid, StartTime, Time, Tty, User};
    with_format_titles(&[User, Pid, Ppid, CpuInteger, StartTime, Tty, Time, Args])
}

fn extra_full() -> Columns {
    use Column::{Args, CpuInteger, Pid, Ppid, Processor, Rss, Size, StartTime, Time, Tty, User};
    with_format_titles(&[User, Pid, Ppid, CpuInteger, Size, Rss, Processor, StartTime, Tty, Time, Args])
}

fn long() -> Columns {
    use Column::{Comm, CpuInteger, Flags, Nice, Pid, Ppid, Priority, Size, State, Time, Tty, Uid, Wchan};
    with_format_titles(&[Flags, State, Uid, Pid, Ppid, CpuInteger, Priority, Nice, Size, Wchan, Tty, Time, Comm])
}

fn user_format() -> Columns {
    use Column::{Args, Cpu, Memory, Pid, Rss, Start, Stat, Time, Tty, User, Vsz};
    titled(&[User, Pid, Cpu, Memory, Vsz, Rss, Tty, Stat, Start, Time, Args])
}

fn plain() -> Columns {
    use Column::{Comm, Pid, Time, Tty};
    with_format_titles(&[Pid, Tty, Time, Comm])
}

fn jobs() -> Columns {
    use Column::{Comm, Pgid, Pid, Session, Time, Tty};
    with_format_titles(&[Pid, Pgid, Session, Tty, Time, Comm])
}

fn option_error(option: impl Into<String>, reason: &'static str) -> Error {
    Error::PsOption { option: option.into().chars().take(60).collect(), reason }
}

/// Parses `ps` arguments into columns. No arguments means `-ef`, as in Docker.
///
/// # Errors
/// Returns [`Error::PsOption`] for an unsupported option or column, or a column list without the PID.
pub fn columns(args: &[String]) -> Result<Columns> {
    let mut found: Option<Columns> = None;
    let mut listed: Columns = Vec::new();
    let mut args = args.iter().flat_map(|arg| arg.split_ascii_whitespace());
    while let Some(arg) = args.next() {
        if let Some(list) = arg.strip_prefix("--format=") {
            parse_column_list(list, &mut listed)?;
            continue;
        }

        match arg {
            "--format" => parse_column_list(args.next().unwrap_or_default(), &mut listed)?,
            long if long.starts_with("--") => {
                return Err(option_error(long, "this option is not supported; use -ef, aux or -o with columns"));
            }
            letters => {
                let dash = letters.starts_with('-');
                if let Some(rest) = parse_letters(letters.trim_start_matches('-'), dash, &mut found)? {
                    let list = if rest.is_empty() { args.next().unwrap_or_default() } else { rest };
                    parse_column_list(list, &mut listed)?;
                }
            }
        }
    }

    let columns = match found {
        _ if !listed.is_empty() => listed,
        Some(columns) => columns,
        None => full(),
    };
    if !columns.iter().any(|(column, _)| *column == Column::Pid) {
        return Err(option_error("-o", "the list must contain pid"));
    }
    Ok(columns)
}

/// Parses a group of single-letter options such as `-ef`. If the group contains `o`, returns the text after it, which
/// is the start of a column list.
fn parse_letters<'a>(letters: &'a str, dash: bool, found: &mut Option<Columns>) -> Result<Option<&'a str>> {
    for (index, letter) in letters.char_indices() {
        match (letter, dash) {
            ('o', _) => return Ok(Some(&letters[index + 1..])),
            // These options select processes or the output width. All of the container's processes are always shown at
            // full width.
            ('e' | 'A' | 'a' | 'x' | 'w' | 'd', true) | ('a' | 'x' | 'w', false) => {
                found.get_or_insert_with(plain);
            }
            ('f', true) => *found = Some(full()),
            ('F', true) => *found = Some(extra_full()),
            ('l', _) => *found = Some(long()),
            ('j', _) => *found = Some(jobs()),
            ('u', false) => *found = Some(user_format()),
            _ => {
                let option = format!("{}{letter}", if dash { "-" } else { "" });
                return Err(option_error(
                    option,
                    "this option is not supported; use -ef, -F, -l, -j, aux or -o with columns",
                ));
            }
        }
    }
    Ok(None)
}

/// Parses a column list such as `pid,user,args`, or a column with a custom header such as `pid=PROCESS`.
fn parse_column_list(list: &str, columns: &mut Columns) -> Result<()> {
    if list.is_empty() {
        return Err(option_error("-o", "a list of columns must follow"));
    }

    let mut rest = list;
    while !rest.is_empty() {
        let end = rest.find([',', '=']).unwrap_or(rest.len());
        let (name, after) = rest.split_at(end);
        let column = Column::from_name(name).ok_or_else(|| option_error(format!("-o {name}"), "unknown column"))?;
        // A header extends to the end of the argument, including any commas.
        let title = after.strip_prefix('=');
        columns.push((column, title.unwrap_or(column.title()).to_owned()));
        rest = if title.is_some() { "" } else { after.trim_start_matches(',') };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titles(args: &[&str]) -> Result<String> {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        Ok(columns(&args)?.into_iter().map(|(_, title)| title).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn common_ps_arguments_select_expected_columns() {
        let full = "UID PID PPID C STIME TTY TIME CMD";
        assert_eq!(titles(&[]).unwrap(), full);
        assert_eq!(titles(&["-ef"]).unwrap(), full);
        assert_eq!(titles(&["aux"]).unwrap(), "USER PID %CPU %MEM VSZ RSS TTY STAT START TIME COMMAND");
        assert_eq!(titles(&["-e"]).unwrap(), "PID TTY TIME CMD");
        assert_eq!(titles(&["-o", "pid,user,args"]).unwrap(), "PID USER COMMAND");
        assert_eq!(titles(&["-eo", "pid,comm", "-o", "rss=MEM,ORY"]).unwrap(), "PID COMMAND MEM,ORY");
        assert_eq!(titles(&["-eopid,etime"]).unwrap(), "PID ELAPSED");
        assert_eq!(titles(&["o", "pid", "o", "pcpu"]).unwrap(), "PID %CPU");
    }

    #[test]
    fn unsupported_arguments_are_named_in_error() {
        for (args, part) in [
            (&["-o", "pid,nosuch"][..], "nosuch"),
            (&["-o", "user"], "must contain pid"),
            (&["-o"], "must follow"),
            (&["--forest"], "--forest"),
            (&["-T"], "-T"),
            (&["-p", "1"], "-p"),
        ] {
            let error = titles(args).unwrap_err().to_string();
            assert!(error.contains(part), "{args:?}: {error}");
        }
    }
}
