//! Walks all routes and all commands, with those of the applications. These tests start no process.

mod commands;
mod openapi;
mod routes;
