//! The applications of this build. Each is a Cargo feature, and no other code of the broker names their crates.

use std::sync::LazyLock;

use millrace_cli::app::Commands;
use millrace_http::app::Routes;
use millrace_metadata::config::Application;

/// An application brings its service, its routes and its commands.
trait App: Routes + Commands {}

impl<T: Routes + Commands> App for T {}

/// The help lists the commands of one task in this order.
const APPS: &[&dyn App] = &[
    #[cfg(feature = "registry")]
    &millrace_app_registry::App,
    #[cfg(feature = "backup")]
    &millrace_app_backup::App,
    #[cfg(feature = "adoption")]
    &millrace_app_adoption::App,
    #[cfg(feature = "queues")]
    &millrace_app_queues::App,
    #[cfg(feature = "keys")]
    &millrace_app_keys::App,
];

/// Returns the applications for the HTTP interface, which also starts their services.
#[must_use]
pub fn routes() -> &'static [&'static dyn Routes] {
    static ALL: LazyLock<Vec<&dyn Routes>> = LazyLock::new(|| APPS.iter().map(|app| *app as _).collect());
    &ALL
}

/// Returns the applications for the command line.
#[must_use]
pub fn commands() -> &'static [&'static dyn Commands] {
    static ALL: LazyLock<Vec<&dyn Commands>> = LazyLock::new(|| APPS.iter().map(|app| *app as _).collect());
    &ALL
}

/// Returns the applications that this build lacks.
pub(crate) fn missing() -> Vec<Application> {
    Application::ALL.into_iter().filter(|one| APPS.iter().all(|app| app.application() != *one)).collect()
}
