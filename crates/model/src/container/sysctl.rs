//! The names of kernel parameters.

/// Returns the path of a sysctl below `/proc/sys`. If the first separator is a dot, dots and slashes are exchanged
/// (sysctl.d(5)), so the path may contain `..` even if `name` does not.
pub fn path(name: &str) -> String {
    if name.matches(['.', '/']).next() == Some("/") {
        return name.to_owned();
    }
    name.split('.').map(|part| part.replace('/', ".")).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    #[test]
    fn interface_name_may_contain_a_dot() {
        for name in ["net.ipv4.conf.eth0/7.forwarding", "net/ipv4/conf/eth0.7/forwarding"] {
            assert_eq!(super::path(name), "net/ipv4/conf/eth0.7/forwarding");
        }
    }
}
