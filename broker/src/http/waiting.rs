//! A minimal admin interface for a broker that is still waiting to join its cluster. Without it, liveness probes would
//! get no answer, and a supervisor such as Kubernetes would restart the broker.

use std::net::TcpListener;
use std::pin::pin;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::{App, HttpResponse, HttpServer, web};

use super::error::ApiError;
use super::health;
use crate::error::StartError;

/// The minimal interface starts only if joining takes longer than this. Until then, requests wait in the socket's
/// backlog, and after a fast join the full interface answers them.
const PATIENCE: Duration = Duration::from_millis(500);

/// The most connections while the broker waits.
const CONNECTIONS_MAX: usize = 16;

const REASON: &str = "the broker waits to join a cluster; its log names the cause";

/// Runs `entering`, which joins the cluster, and meanwhile serves `listener`. The liveness check succeeds; the
/// readiness check and all other requests get 503.
///
/// # Errors
/// The error of `entering`, or the server's threads cannot be started.
pub(crate) async fn answer_during<T>(
    listener: Option<&TcpListener>,
    entering: impl Future<Output = Result<T, StartError>>,
) -> Result<T, StartError> {
    let mut entering = pin!(entering);
    let Some(listener) = listener else { return entering.await };
    if let Ok(entered) = tokio::time::timeout(PATIENCE, &mut entering).await {
        return entered;
    }
    let app = || {
        let ready = web::to(async || health::not_ready(REASON.to_owned()));
        App::new().service(health::live).route("/health/ready", ready).default_service(web::to(unavailable))
    };
    let server = HttpServer::new(app).workers(1).max_connections(CONNECTIONS_MAX).disable_signals();
    let server = listener.try_clone().and_then(|copy| server.listen(copy)).map_err(StartError::Thread)?.run();
    let handle = server.handle();
    actix_rt::spawn(server);
    let entered = entering.await;
    handle.stop(false).await;
    entered
}

async fn unavailable() -> Result<HttpResponse, ApiError> {
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", REASON.to_owned()))
}
