//! Reads the lifecycle rules of a bucket. Pure.

use super::element;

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

/// Returns whether a rule in the configuration `xml` deletes current files below `directory` because of their age.
pub fn expires_current_files(xml: &str, directory: &str) -> bool {
    let directory = format!("{directory}/");
    xml.split("<Rule>").skip(1).any(|rule| {
        let prefix = element(rule, "Prefix").unwrap_or_default();
        let overlaps = directory.starts_with(prefix) || prefix.starts_with(directory.trim_start_matches('/'));
        let expiration = rule.split_once("<Expiration>").and_then(|(_, rest)| rest.split("</Expiration>").next());
        let expiration = expiration.unwrap_or_default();
        let is_by_age = expiration.contains("<Days>") || expiration.contains("<Date>");

        // Orca's files have no tags.
        is_by_age && overlaps && element(rule, "Status") != Some("Disabled") && !rule.contains("<Tag>")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_that_deletes_current_files_is_recognized() {
        let expire = "<Expiration><Days>30</Days></Expiration>";
        for (rule, expected) in [
            (format!("<Filter/>{expire}"), true),
            (format!("<Prefix>orca/clusters/</Prefix>{expire}"), true),
            (format!("<Prefix>logs/</Prefix>{expire}"), false),
            (format!("<Status>Disabled</Status>{expire}"), false),
            ("<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>".to_owned(), false),
        ] {
            let xml = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
            assert_eq!(expires_current_files(&xml, "orca"), expected, "{rule}");
        }
    }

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
