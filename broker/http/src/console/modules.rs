//! The table of the console's modules, which are embedded in the binary.

macro_rules! embedded {
    ($($name:literal,)*) => { &[$(($name, include_str!($name))),*] };
}

/// Each file's path below this folder, and its text.
const FILES: &[(&str, &str)] = embedded![
    "dialogs/adoption.js",
    "dialogs/keys.js",
    "dialogs/produce.js",
    "dialogs/records.js",
    "dialogs/reset.js",
    "dialogs/restore.js",
    "dialogs/rights.js",
    "pages/adoption.js",
    "pages/backups.js",
    "pages/broker.js",
    "pages/brokers.js",
    "pages/group.js",
    "pages/groups.js",
    "pages/jobs.js",
    "pages/keys.js",
    "pages/login.js",
    "pages/overview.js",
    "pages/schemas.js",
    "pages/security.js",
    "pages/subject.js",
    "pages/topic.js",
    "pages/topics.js",
    "pages/transactions.js",
    "pages/welcome.js",
    "records/browser.js",
    "records/readers.js",
    "records/results.js",
    "records/row.js",
    "shared/address.js",
    "shared/api.js",
    "shared/chart.js",
    "shared/columns.js",
    "shared/copy.js",
    "shared/dialog.js",
    "shared/differences.js",
    "shared/format.js",
    "shared/history.js",
    "shared/json.js",
    "shared/jump.js",
    "shared/operations.js",
    "shared/parts.js",
    "shared/settings.js",
    "shared/shell.js",
    "shared/store.js",
    "shared/table.js",
    "vendor/LICENSE",
    "vendor/preact.mjs",
];

/// Returns the text of a file such as `pages/topic.js`.
pub(super) fn text(name: &str) -> Option<&'static str> {
    FILES.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}

#[cfg(test)]
mod tests {
    use ring::digest::{SHA256, digest};

    use super::*;

    #[test]
    fn every_import_is_served_and_every_module_is_imported() {
        let mut imported = std::collections::BTreeSet::new();
        for (name, source) in FILES.iter().chain(&[("console.js", include_str!("console.js"))]) {
            let folder = name.split_once('/').map_or("", |(folder, _)| folder);
            for target in source.lines().filter_map(|line| line.split_once(" from \".")?.1.strip_suffix("\";")) {
                let path = target.strip_prefix("/console/").or_else(|| target.strip_prefix("./"));
                imported.insert(path.map_or_else(|| format!("{folder}{target}"), str::to_owned));
            }
        }
        let served = FILES.iter().map(|(name, _)| (*name).to_owned()).filter(|name| name != "vendor/LICENSE");
        assert_eq!(imported, served.collect());
    }

    #[test]
    fn preact_is_the_released_file() {
        let sum = digest(&SHA256, text("vendor/preact.mjs").expect("it is embedded").as_bytes());
        let hex: Vec<String> = sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(format!("{}  preact.mjs\n", hex.concat()), include_str!("vendor/SHA256SUMS"));
    }
}
