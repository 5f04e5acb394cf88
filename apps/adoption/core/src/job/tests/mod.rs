//! Both jobs between two scripted clusters.

mod back;
mod carried;
mod verify;
mod world;
