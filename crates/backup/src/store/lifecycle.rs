//! Reads the lifecycle rules of a bucket. Pure.

use super::s3::element;

/// Returns whether a rule in the configuration `xml` removes all old versions of the files below `directory`.
pub fn expires_old_versions(xml: &str, directory: &str) -> bool {
    let directory = format!("{directory}/");
    xml.split("<Rule>").skip(1).any(|rule| {
        // A file has only one version, so a rule that retains some removes nothing.
        let is_partial = ["<Tag>", "<ObjectSize", "<NewerNoncurrentVersions>"].iter().any(|it| rule.contains(it));
        let is_enabled = element(rule, "Status") != Some("Disabled");
        let covers = directory.starts_with(element(rule, "Prefix").unwrap_or_default());
        rule.contains("<NoncurrentVersionExpiration>") && is_enabled && covers && !is_partial
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_enabled_rule_for_all_old_versions_counts() {
        let old = "<NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays></NoncurrentVersionExpiration>";
        for (rule, expected) in [
            (format!("<Filter/><Status>Enabled</Status>{old}"), true),
            (format!("<Filter><Prefix>orca/</Prefix></Filter>{old}"), true),
            (format!("<Prefix>other/</Prefix>{old}</Rule><Rule><Prefix></Prefix>{old}"), true),
            (format!("<Prefix>orca/clusters/</Prefix>{old}"), false),
            (format!("<Status>Disabled</Status>{old}"), false),
            (format!("<Filter><Tag><Key>a</Key></Tag></Filter>{old}"), false),
            (old.replace("</NoncurrentDays>", "</NoncurrentDays><NewerNoncurrentVersions>1"), false),
            ("<Expiration><Days>30</Days></Expiration>".to_owned(), false),
        ] {
            let xml = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
            assert_eq!(expires_old_versions(&xml, "orca"), expected, "{rule}");
        }
    }
}
