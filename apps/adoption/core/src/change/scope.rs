//! Decides which topics belong to a link.

use std::sync::Arc;

use millrace_coordinator::Pattern;
use millrace_metadata::adoption::{Link, Reading};
use millrace_metadata::{Image, SCHEMAS, Topic, is_internal, is_reserved};

use crate::error::{Error, Result, some_of};
use crate::host::LocalCluster;
use crate::source::Cluster;

/// A link, and our metadata from before a read of the source.
pub(crate) struct Scope {
    pub(crate) image: Arc<Image>,
    pub(crate) reading: Reading,
    pattern: Pattern,
}

impl Scope {
    pub(crate) fn new(here: &dyn LocalCluster, link: &Link) -> Result<Self> {
        Self::at(here, here.image(), link)
    }

    /// The scope of the cluster's link.
    pub(crate) fn of_link(here: &dyn LocalCluster) -> Result<Self> {
        let image = here.image();
        let link = image.link().ok_or(Error::NoLink)?;
        Self::at(here, Arc::clone(&image), link)
    }

    fn at(here: &dyn LocalCluster, image: Arc<Image>, link: &Link) -> Result<Self> {
        let reading = Reading { cluster_id: link.cluster_id.clone(), epoch: image.epoch(), at: here.now().wall };
        Ok(Self { image, reading, pattern: compile(&link.pattern, &link.left_out())? })
    }

    /// Whether `topic` was copied from this source.
    pub(crate) fn has_adopted(&self, topic: &Topic) -> bool {
        topic.adopted.as_ref().is_some_and(|adopted| adopted.source_cluster == self.reading.cluster_id)
    }

    /// Whether the topic `name` is a mirror of this source, or is to become one. A mirror outlasts its pattern.
    pub(crate) fn follows(&self, name: &str) -> bool {
        match self.image.topic(name) {
            Some(topic) => topic.is_mirror() && self.has_adopted(topic),
            None => self.pattern.matches(name) && !self.image.is_retired(name),
        }
    }

    /// The topics of `cluster` that the link follows.
    pub(crate) fn followed<'a>(&self, cluster: &'a Cluster) -> Vec<&'a str> {
        ordinary(cluster).filter(|name| self.follows(name)).collect()
    }

    /// The topics of `cluster` that match the pattern, but whose names are taken here.
    pub(crate) fn existing(&self, cluster: &Cluster) -> Vec<String> {
        let is_taken = |name| self.image.topic(name).is_some_and(|topic| !self.has_adopted(topic));
        ordinary(cluster).filter(|name| is_taken(*name) && self.pattern.matches(name)).map(str::to_owned).collect()
    }
}

/// Compiles a pattern for whole names, as the Kafka front does when it reserves them (rule E7).
pub(crate) fn compile(pattern: &str, except: &str) -> Result<Pattern> {
    Pattern::of_link(pattern, except)
        .map_err(|error| Error::Invalid(format!("the pattern {pattern:?} is no regular expression: {error}")))
}

pub(crate) fn ordinary(cluster: &Cluster) -> impl Iterator<Item = &str> {
    let visible = cluster.topics.iter().filter(|(name, topic)| !topic.is_internal || *name == SCHEMAS);
    visible.map(|(name, _)| name.as_str()).filter(|name| !is_internal(name) && !is_reserved(name))
}

/// The mirrors that the link feeds.
pub(crate) fn mirrors(image: &Image) -> Vec<Arc<Topic>> {
    image.topics().filter(|topic| image.feeds(topic)).cloned().collect()
}

pub(crate) fn names(topics: &[Arc<Topic>]) -> Vec<&str> {
    topics.iter().map(|topic| &*topic.name).collect()
}

/// Names those of `topics` that went back to the source, which has taken their writes since then (rule E15).
pub(crate) fn returned<'a>(topics: impl IntoIterator<Item = &'a Arc<Topic>>) -> Option<String> {
    let returned =
        topics.into_iter().filter(|topic| topic.adopted.as_ref().is_some_and(|adopted| !adopted.returned.is_empty()));
    let names: Vec<&str> = returned.map(|topic| &*topic.name).collect();
    let text = "returned topics do not follow the source (recopy them, or promote other topics by name)";
    (!names.is_empty()).then(|| format!("{text}: {}", some_of(&names)))
}
