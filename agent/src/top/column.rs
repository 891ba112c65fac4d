//! The columns of ps(1) and how their values are formatted. Pure.

use super::process::{Host, Process};

/// A column of ps(1) output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Args,
    Comm,
    Cpu,
    CpuInteger,
    Elapsed,
    ElapsedSeconds,
    Flags,
    Gid,
    Group,
    LongStart,
    Memory,
    Nice,
    Pgid,
    Pid,
    Ppid,
    Priority,
    Processor,
    Rss,
    Session,
    Size,
    Start,
    StartTime,
    Stat,
    State,
    Threads,
    Time,
    Tty,
    Uid,
    User,
    Vsz,
    Wchan,
}

/// Each column with its names for `-o` and its default header.
const NAMES: &[(Column, &[&str], &str)] = &[
    (Column::Args, &["args", "command", "cmd"], "COMMAND"),
    (Column::Comm, &["comm", "ucmd", "ucomm"], "COMMAND"),
    (Column::Cpu, &["pcpu", "%cpu"], "%CPU"),
    (Column::CpuInteger, &["c"], "C"),
    (Column::Elapsed, &["etime"], "ELAPSED"),
    (Column::ElapsedSeconds, &["etimes"], "ELAPSED"),
    (Column::Flags, &["f", "flag", "flags"], "F"),
    (Column::Gid, &["gid", "egid"], "GID"),
    (Column::Group, &["group", "egroup"], "GROUP"),
    (Column::LongStart, &["lstart"], "STARTED"),
    (Column::Memory, &["pmem", "%mem"], "%MEM"),
    (Column::Nice, &["ni", "nice"], "NI"),
    (Column::Pgid, &["pgid", "pgrp"], "PGID"),
    (Column::Pid, &["pid", "tgid"], "PID"),
    (Column::Ppid, &["ppid"], "PPID"),
    (Column::Priority, &["pri"], "PRI"),
    (Column::Processor, &["psr"], "PSR"),
    (Column::Rss, &["rss", "rssize", "rsz"], "RSS"),
    (Column::Session, &["sid", "sess", "session"], "SID"),
    (Column::Size, &["sz"], "SZ"),
    (Column::Start, &["start"], "START"),
    (Column::StartTime, &["stime", "start_time", "bsdstart"], "STIME"),
    (Column::Stat, &["stat"], "STAT"),
    (Column::State, &["s", "state"], "S"),
    (Column::Threads, &["nlwp", "thcount"], "NLWP"),
    (Column::Time, &["time", "cputime"], "TIME"),
    (Column::Tty, &["tty", "tt", "tname"], "TTY"),
    (Column::Uid, &["uid", "euid"], "UID"),
    (Column::User, &["user", "euser", "uname"], "USER"),
    (Column::Vsz, &["vsz", "vsize"], "VSZ"),
    (Column::Wchan, &["wchan"], "WCHAN"),
];

const SECONDS_PER_DAY: u64 = 86_400;

impl Column {
    /// Looks up a column by its `-o` name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        NAMES.iter().find(|(_, names, _)| names.contains(&name.as_str())).map(|(column, ..)| *column)
    }

    /// Returns the column's default header.
    pub fn title(self) -> &'static str {
        NAMES.iter().find(|(column, ..)| *column == self).map_or("", |(.., title)| title)
    }

    /// Formats the column's value for a process.
    pub fn cell(self, process: &Process, host: &Host) -> String {
        let age = host.uptime.saturating_sub(process.start_ticks / host.ticks);
        let cpu = process.cpu_ticks as f64 / host.ticks as f64 * 100.0 / age.max(1) as f64;
        let page_kib = host.page_size / 1024;
        match self {
            Self::Args if process.args.is_empty() => format!("[{}]", process.comm),
            Self::Args => process.args.clone(),
            Self::Comm => process.comm.clone(),
            Self::Cpu => format!("{cpu:.1}"),
            Self::CpuInteger => format!("{}", cpu as u64),
            Self::Elapsed => elapsed(age),
            Self::ElapsedSeconds => age.to_string(),
            Self::Flags => ((process.flags >> 6) & 7).to_string(),
            Self::Gid => process.gid.to_string(),
            Self::Group => host.group(process.gid),
            Self::LongStart => host.start_time(process.start_ticks).long(),
            Self::Memory => {
                format!("{:.1}", process.rss_pages as f64 * page_kib as f64 * 100.0 / host.memory_kib.max(1) as f64)
            }
            Self::Nice => process.nice.to_string(),
            Self::Pgid => process.pgid.to_string(),
            Self::Pid => process.pid.to_string(),
            Self::Ppid => process.ppid.to_string(),
            // Convert the kernel's value as procps does, so that a higher number means a higher priority.
            Self::Priority => (39 - process.priority).to_string(),
            Self::Processor => process.processor.to_string(),
            Self::Rss => (process.rss_pages * page_kib).to_string(),
            Self::Session => process.session.to_string(),
            Self::Size => (process.vsize / host.page_size).to_string(),
            Self::Start | Self::StartTime => host.start_time(process.start_ticks).short(age < SECONDS_PER_DAY),
            Self::Stat => stat(process),
            Self::State => process.state.to_string(),
            Self::Threads => process.threads.to_string(),
            Self::Time => cpu_time(process.cpu_ticks / host.ticks),
            Self::Tty => tty(process.tty),
            Self::Uid => process.uid.to_string(),
            Self::User => host.user(process.uid),
            Self::Vsz => (process.vsize / 1024).to_string(),
            Self::Wchan => process.wchan.clone(),
        }
    }
}

/// Formats an elapsed time as `[[DD-]HH:]MM:SS`.
fn elapsed(seconds: u64) -> String {
    let days = seconds / SECONDS_PER_DAY;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    let rest = seconds % 60;
    match (days, hours) {
        (0, 0) => format!("{minutes:02}:{rest:02}"),
        (0, _) => format!("{hours:02}:{minutes:02}:{rest:02}"),
        _ => format!("{days}-{hours:02}:{minutes:02}:{rest:02}"),
    }
}

/// Formats a CPU time as `[DD-]HH:MM:SS`.
fn cpu_time(seconds: u64) -> String {
    let days = if seconds >= SECONDS_PER_DAY { format!("{}-", seconds / SECONDS_PER_DAY) } else { String::new() };
    format!("{days}{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60)
}

fn stat(process: &Process) -> String {
    let mut text = process.state.to_string();
    match process.nice {
        ..0 => text.push('<'),
        0 => {}
        _ => text.push('N'),
    }

    for (mark, holds) in [
        ('s', process.session == process.pid),
        ('l', process.threads > 1),
        ('+', process.tty != 0 && process.foreground == i64::from(process.pgid)),
    ] {
        if holds {
            text.push(mark);
        }
    }
    text
}

/// Returns the name of a terminal from its device number (`tty_nr` in proc(5)).
fn tty(device: u64) -> String {
    let major = (device >> 8) & 0xfff;
    let minor = (device & 0xff) | ((device >> 12) & 0xfff00);
    match major {
        0 => "?".into(),
        136..=143 => format!("pts/{}", (major - 136) * 256 + minor),
        4 if minor < 64 => format!("tty{minor}"),
        4 => format!("ttyS{}", minor - 64),
        _ => format!("{major}:{minor}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_column_has_a_name_and_a_title() {
        for (column, names, title) in NAMES {
            assert_eq!(column.title(), *title);
            assert!(names.iter().all(|name| Column::from_name(name) == Some(*column)));
        }
        assert_eq!(Column::from_name("PID"), Some(Column::Pid));
        assert_eq!(Column::from_name("nosuch"), None);
    }

    #[test]
    fn formats_times_and_terminal_names() {
        assert_eq!(elapsed(59), "00:59");
        assert_eq!(elapsed(3_661), "01:01:01");
        assert_eq!(elapsed(90_061), "1-01:01:01");
        assert_eq!(cpu_time(59), "00:00:59");
        assert_eq!(cpu_time(90_061), "1-01:01:01");
        assert_eq!(tty(0), "?");
        assert_eq!(tty(136 << 8 | 3), "pts/3");
        assert_eq!(tty(4 << 8 | 1), "tty1");
    }
}
