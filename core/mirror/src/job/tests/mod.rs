//! Both jobs between two scripted clusters.

mod back;
mod verify;
mod world;
