//! Tests the gate without a broker. `broker/tests/processes/interfaces/` walks all routes.

use actix_web::App;
use actix_web::http::StatusCode;
use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::web::Data;

use super::*;

fn site() -> Data<site::SitePolicy> {
    Data::new(site::SitePolicy { hosts: site::Hosts::Loopback, ..site::SitePolicy::of_monitoring() })
}

#[actix_web::test]
async fn a_route_without_a_declared_permission_is_not_reached() {
    let forgotten = actix_web::web::scope("").route("/forgotten", actix_web::web::get().to(async || "reached"));
    let rules = route::Rules(routes::all(&[]).into_iter().map(|route| route.rule).collect());
    let app = App::new().app_data(site()).app_data(Data::new(rules));
    let app = app.service(forgotten.wrap(actix_web::middleware::from_fn(gate::admit)));
    let request = TestRequest::with_uri("/forgotten").insert_header(("Host", "localhost"));
    let response = call_service(&init_service(app).await, request.to_request()).await;
    assert_eq!(response.status(), StatusCode::NOT_FOUND);
}
