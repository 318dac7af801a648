//! What a birth declares: the name and datatype for each alias.

use crate::error::Error;
use crate::messages::Metric;
use crate::scan;

/// The metrics of an NBIRTH or DBIRTH, without their values.
#[derive(Debug, Default)]
pub struct Birth {
    /// Sorted by name.
    metrics: Box<[Declared]>,
    /// Sorted aliases, each with its position in `metrics`.
    aliases: Box<[(u64, usize)]>,
    heap_size: usize,
}

#[derive(Debug)]
pub(crate) struct Declared {
    pub(crate) name: String,
    pub(crate) datatype: Option<u32>,
    /// The members of a template.
    pub(crate) members: Birth,
}

impl Birth {
    /// # Errors
    /// The payload is damaged, or exceeds a limit.
    pub fn parse(payload: &[u8]) -> Result<Self, Error> {
        scan::decode(payload).map(|payload| Self::new(payload.metrics))
    }

    fn new(mut metrics: Vec<Metric>) -> Self {
        metrics.retain(|metric| !metric.name().is_empty());
        metrics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let mut aliases: Box<[_]> = metrics.iter().zip(0..).filter_map(|(it, at)| Some((it.alias?, at))).collect();
        aliases.sort_unstable();
        let declare = |metric: Metric| Declared {
            name: metric.name.unwrap_or_default(),
            datatype: metric.datatype,
            members: metric.template_value.map(|template| Self::new(template.metrics)).unwrap_or_default(),
        };
        let metrics: Box<[_]> = metrics.into_iter().map(declare).collect();
        let nested: usize = metrics.iter().map(|it| it.name.capacity() + it.members.heap_size).sum();
        Self { heap_size: size_of_val(&*metrics) + size_of_val(&*aliases) + nested, metrics, aliases }
    }

    #[must_use]
    pub const fn heap_size(&self) -> usize {
        self.heap_size
    }

    /// Some libraries send an empty name with an alias.
    pub(crate) fn find(&self, metric: &Metric) -> Option<&Declared> {
        match metric.name() {
            "" => self.metrics.get(find_unique(&self.aliases, &metric.alias?, |it| &it.0)?.1),
            name => find_unique(&self.metrics, name, |it| it.name.as_str()),
        }
    }
}

/// An alias that is declared twice has no name, because either name could be wrong.
fn find_unique<'a, T, K: Ord + ?Sized>(sorted: &'a [T], wanted: &K, key: impl Fn(&T) -> &K) -> Option<&'a T> {
    let from = sorted.partition_point(|item| key(item) < wanted);
    let mut found = sorted[from..].iter().take_while(|item| key(item) == wanted);
    found.next().filter(|_| found.next().is_none())
}
