//! Generates SELinux labels for containers in the same way as Docker (`--security-opt label=…`).

use model::ContainerId;

/// The default user, role and type of container processes.
const PROCESS: [&str; 3] = ["system_u", "system_r", "container_t"];
/// The user, role and type of files that containers may read and write.
const FILES: [&str; 3] = ["system_u", "object_r", "container_file_t"];
/// The SELinux level of files that all containers may access.
pub const SHARED: &str = "s0";

/// The SELinux labels of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Labels {
    /// The label of the container's processes.
    pub process: String,
    /// The label of the container's files.
    pub mount: String,
}

/// Builds the labels from the user's `label` options. Returns `None` if there are no options or one of them is
/// `disable`.
pub fn labels(options: &[String], container: ContainerId) -> Option<Labels> {
    if options.is_empty() || options.iter().any(|option| option == "disable") {
        return None;
    }

    // The last occurrence of a key wins.
    let lookup = |key: &str| options.iter().rev().find_map(|option| option.strip_prefix(key)?.strip_prefix(':'));
    let level = lookup("level").map_or_else(|| level(container), str::to_owned);
    let part = |key, default| lookup(key).unwrap_or(default);
    let [user, role, kind] = PROCESS;
    let [owner, object, files] = FILES;

    Some(Labels {
        process: format!("{}:{}:{}:{level}", part("user", user), part("role", role), part("type", kind)),
        mount: format!("{}:{object}:{}:{level}", part("user", owner), part("filetype", files)),
    })
}

/// Returns the default container file label at `level`, for containers that have no custom labels.
pub fn file_label(level: &str) -> String {
    let [user, role, kind] = FILES;
    format!("{user}:{role}:{kind}:{level}")
}

/// Returns `label` with its SELinux level replaced by [`SHARED`], so that all containers may access files with that
/// label.
pub fn shared_label(label: &str) -> String {
    let parts: Vec<&str> = label.splitn(4, ':').take(3).collect();
    format!("{}:{SHARED}", parts.join(":"))
}

/// Returns a container's private SELinux MCS (Multi-Category Security) level: two categories derived from the container
/// ID.
pub fn level(container: ContainerId) -> String {
    /// The number of categories that libselinux supports.
    const CATEGORIES: u16 = 1024;
    let digits = container.to_string();
    let number = |range: std::ops::Range<usize>| u16::from_str_radix(digits.get(range).unwrap_or("0"), 16).unwrap_or(0);
    let one = number(0..4) % CATEGORIES;
    let two = number(4..8) % CATEGORIES;
    let two = if one == two { (two + 1) % CATEGORIES } else { two };
    format!("{SHARED}:c{},c{}", one.min(two), one.max(two))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_options_produce_selinux_labels() {
        let of = |options: &[&str]| {
            let options: Vec<String> = options.iter().map(|option| (*option).to_owned()).collect();
            labels(&options, ContainerId::from_random([1; 32]))
        };
        assert_eq!(of(&[]), None);
        assert_eq!(of(&["type:svirt_t", "disable"]), None);

        let expected = |process: &str, level: &str| {
            Some(Labels { process: format!("{process}:{level}"), mount: file_label(level) })
        };
        assert_eq!(of(&["type:svirt_t"]), expected("system_u:system_r:svirt_t", "s0:c257,c258"));

        let level = "s0:c1,c2";
        let all = of(&["user:u", "role:r", "type:first", "type:t", "filetype:f", "level:s0:c1,c2"]).unwrap();
        assert_eq!((all.process, all.mount.clone()), (format!("u:r:t:{level}"), format!("u:object_r:f:{level}")));
        assert_eq!(shared_label(&all.mount), "u:object_r:f:s0");
    }
}
