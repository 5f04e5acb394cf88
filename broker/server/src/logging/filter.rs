//! Reads `log.level`.

use millrace_metadata::config::list;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;

/// The levels for `log.level`.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Default filter directives for the HTTP server. Without them, actix would log a line for each of its threads, and an
/// error for each invalid request. `log.level` can override them.
const HTTP_SERVER: &str = "actix_server=warn,actix_http::h1::dispatcher=off";

/// Targets that inherit the log level of another target, unless the filter names them. In earlier releases their code
/// had that target, and filters written for those releases must keep working.
const HEIRS: [(&str, &str); 7] = [
    ("millrace_node::metadata_store", "millrace_node::metadata_core"),
    ("millrace_node", "millrace_cluster"),
    ("millrace_node", "millrace_replica"),
    ("millrace_broker", "millrace_server"),
    ("millrace_broker::http", "millrace_http"),
    ("millrace_broker::http", "millrace_services"),
    ("millrace_http", "millrace_services"),
];

/// Modules that had another name in an earlier release. A directive for the former name also applies to the present one.
const RENAMED: [(&str, &str); 15] = [
    ("millrace_mirror::follower", "fetcher"),
    ("millrace_replica::keys", "tasks::keys"),
    ("millrace_replica::queues", "tasks::queues"),
    ("millrace_replica::replica::before_gap", "before_corrupt_range"),
    ("millrace_replica::tiering", "tasks::tiering"),
    ("millrace_replica::upkeep", "integrity"),
    ("millrace_server::calls::switchboard", "call_router"),
    ("millrace_server::follower", "file_watcher"),
    ("millrace_server::life::knocking", "discovery_server"),
    ("millrace_server::peer::knock", "discovery"),
    ("millrace_server::peer::reception", "peer_acceptor"),
    ("millrace_server::pulse", "watchdog"),
    ("millrace_storage::exchange", "swap"),
    ("millrace_storage::log::gap", "corrupt_range"),
    ("millrace_storage::upkeep", "integrity"),
];

/// Modules that have moved to the folders of applications, each with its present target.
const MOVED: [(&str, &str); 6] = [
    ("millrace_node::api::produce::schemas", "millrace_node::policy::registry"),
    ("millrace_server::mirror", "millrace_app_adoption::fetcher"),
    ("millrace_services::adoption", "millrace_app_adoption::service"),
    ("millrace_services::backup", "millrace_app_backup::service"),
    ("millrace_services::queues", "millrace_app_queues::service"),
    ("millrace_services::registry", "millrace_app_registry::service"),
];

/// Returns `directive` with the present name of its module, if that is among [`RENAMED`].
fn renamed(directive: &str) -> Option<String> {
    RENAMED.into_iter().find_map(|(former, name)| {
        let rest = directive.strip_prefix(former).filter(|rest| rest.starts_with(['=', ':']))?;
        Some(format!("{}::{name}{rest}", former.rsplit_once("::")?.0))
    })
}

/// Returns the directives that [`HEIRS`] get from `directive`, each with a comma.
fn inherited(directive: &str) -> impl Iterator<Item = String> {
    passed_on(&HEIRS, directive)
}

/// Returns `directive` for the second target of each pair whose first one it covers, each with a comma.
fn passed_on(pairs: &'static [(&str, &str)], directive: &str) -> impl Iterator<Item = String> {
    let (target, level) = directive.split_once('=').unwrap_or_default();
    pairs.iter().filter_map(move |(former, heir)| {
        let module =
            target.strip_prefix(former).or_else(|| former.starts_with(&format!("{target}::")).then_some(""))?;
        (module.is_empty() || module.starts_with("::")).then(|| format!("{heir}{module}={level},"))
    })
}

/// Whether any filter may enable a line. Libraries do not know which values are secret, and their details have URLs,
/// headers and raw bytes. This is no directive, since one for a longer target or for a span would override it.
pub(super) fn is_safe(line: &Metadata<'_>) -> bool {
    *line.level() <= Level::WARN || ["millrace", "actix_server"].iter().any(|own| line.target().starts_with(own))
}

/// Returns the filter for `log.level`.
pub(super) fn filter(text: &str) -> Result<EnvFilter, String> {
    let directives = list(text);
    // Reject unknown levels: `EnvFilter` would take a misspelled level for a target name, and silence all other
    // targets. Filters with a span (`[...]`) are not checked, since a span may contain commas.
    let slip = directives.iter().find_map(|directive| {
        let level = directive.rsplit_once('=').map_or(*directive, |(_, level)| level);
        (!LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level))).then_some(level)
    });
    if let Some(level) = slip.filter(|_| !text.contains('[')) {
        let levels = LEVELS.join(", ");
        return Err(format!(
            "`{level}` is no level; write one of {levels}, alone or as TARGET=LEVEL, such as info,millrace_node=debug"
        ));
    }
    let inherited: String = directives.iter().flat_map(|directive| inherited(directive)).collect();
    let mut former: Vec<&str> = inherited.split(',').chain(directives.iter().copied()).collect();
    // Several directives can lead to one moved module. The last one counts, and that must be the most specific.
    former.sort_by_key(|directive| directive.find('='));
    let moved: String = former.iter().flat_map(|directive| passed_on(&MOVED, directive)).collect();
    let renamed: String = former.into_iter().filter_map(renamed).map(|directive| directive + ",").collect();
    // The user's directives come last, so that they override the defaults for the same target.
    let text = format!("{HTTP_SERVER},{inherited}{moved}{renamed}{}", directives.join(","));
    EnvFilter::try_new(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_filters_are_accepted() {
        for text in
            ["info", "DEBUG", "off", "info,millrace_node=debug", "warn, millrace_broker=trace,", "info,[span]=debug"]
        {
            assert!(filter(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_filter_for_the_node_covers_its_former_modules() {
        let filter = filter("info,millrace_node=debug,millrace_replica=warn").expect("valid").to_string();
        for directive in ["millrace_node=debug", "millrace_cluster=debug", "millrace_replica=warn"] {
            assert!(filter.contains(directive), "{filter}");
        }
        assert!(!filter.contains("millrace_replica=debug"), "{filter}");
    }

    #[test]
    fn a_filter_for_the_broker_covers_its_former_modules() {
        let of = |directive| inherited(directive).collect::<String>();
        assert_eq!(of("millrace_broker=debug"), "millrace_server=debug,millrace_http=debug,millrace_services=debug,");
        assert_eq!(of("millrace_http::backup=off"), "millrace_services::backup=off,");
        assert_eq!(of("millrace_broker::peer=trace"), "millrace_server::peer=trace,");
        assert!(of("millrace_broker::http::gate=off").contains("millrace_http::gate=off,"));
        assert_eq!(of("debug") + &of("millrace_brokers=debug"), "");
    }

    #[test]
    fn a_filter_for_the_services_covers_the_applications() {
        let filter = filter("millrace_http=debug,millrace_services::queues::bind=off").expect("valid").to_string();
        for directive in ["millrace_app_registry::service=debug", "millrace_app_queues::service::bind=off"] {
            assert!(filter.contains(directive), "{filter}");
        }
    }

    #[test]
    fn the_most_specific_directive_counts_for_a_moved_module() {
        let filter = filter("millrace_server::mirror=debug,millrace_server=warn").expect("valid").to_string();
        assert!(filter.contains("millrace_app_adoption::fetcher=debug"), "{filter}");
        assert!(!filter.contains("millrace_app_adoption::fetcher=warn"), "{filter}");
    }

    #[test]
    fn a_filter_for_a_renamed_module_covers_its_present_name() {
        let text = "millrace_storage::upkeep::repair=debug,millrace_broker::pulse=off,millrace_storage::upkeeper=off";
        let filter = filter(text).expect("valid").to_string();
        for directive in ["millrace_storage::integrity::repair=debug", "millrace_server::watchdog=off"] {
            assert!(filter.contains(directive), "{filter}");
        }
        assert!(!filter.contains("integrityer"), "{filter}");
    }

    #[test]
    fn an_invalid_level_is_rejected_with_a_list_of_the_valid_ones() {
        for (text, word) in
            [("bogus", "bogus"), ("info,millrace_node", "millrace_node"), ("millrace_node=loud", "loud")]
        {
            let error = filter(text).expect_err(text);
            assert!(
                error.contains(&format!("`{word}` is no level; write one of off, error, warn, info, debug, trace")),
                "{error}"
            );
        }
    }
}
