//! Stores on a filesystem: a directory, and HDFS.

mod directory;
mod hdfs;
mod objects;

pub use directory::DataDisk;
pub(crate) use directory::Directory;
pub(crate) use hdfs::Hdfs;
