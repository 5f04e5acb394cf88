//! Queues with slow jobs, and their meetings with the other features.

mod carry;
mod leader;
mod object;
mod observe;
mod retention;
mod rules;
mod schemas;
mod work;
