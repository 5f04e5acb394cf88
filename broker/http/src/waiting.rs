//! A minimal admin interface for a broker that is still waiting to join its cluster. Without it, liveness probes would
//! get no answer, and a supervisor such as Kubernetes would restart the broker.

use std::pin::pin;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, ResponseError, web};
use millrace_server::error::StartError;

use super::error::ApiError;
use super::health;
use super::port::{Port, Ports};
use super::server::{Server, Servers};

/// The minimal interface starts only if joining takes longer than this. Until then, requests wait in the socket's
/// backlog, and after a fast join the full interface answers them.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The most connections while the broker waits.
const CONNECTIONS_MAX: usize = 16;

const REASON: &str = "the broker waits to join a cluster; its log names the cause";

/// Runs `entering`, which joins the cluster, and meanwhile serves `ports`. The liveness check succeeds; the
/// readiness check and all other requests get 503.
///
/// # Errors
/// The error of `entering`, or the server's thread cannot be started.
pub async fn answer_during<T>(
    ports: &Ports,
    entering: impl Future<Output = Result<T, StartError>>,
) -> Result<T, StartError> {
    let mut entering = pin!(entering);
    if let Ok(entered) = tokio::time::timeout(TIMEOUT, &mut entering).await {
        return entered;
    }
    let servers = Servers(ports.all().map(|(_, port)| serve(port)).collect::<Result<_, _>>()?);
    let entered = entering.await;
    servers.stop().await;
    entered
}

fn serve(port: &Port) -> Result<Server, StartError> {
    // The broker knows no users yet. So an interface with a login must treat every client as unauthenticated.
    let reason = (!port.site.demands_login).then_some(REASON);
    port.serve(CONNECTIONS_MAX, None, move |config| {
        let ready = web::to(move || std::future::ready(health::not_ready(reason.map(str::to_owned))));
        let others = web::to(move || std::future::ready(unavailable(reason.unwrap_or("the broker is not ready"))));
        config.service(health::live).route("/health/ready", ready).default_service(others);
    })
}

fn unavailable(reason: &str) -> HttpResponse {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", reason.to_owned()).error_response()
}
