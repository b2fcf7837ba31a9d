//! Conservative set operations on topics, for converting permissions to topic rules.
//!
//! Rules can only allow MQTT filters, with MQTT filters as exceptions. Other products have other wildcards and
//! conditions, so their permissions cannot always be expressed exactly. A [`TopicSet`] therefore keeps two bounds:
//! `sure` plus `partial` is a subset of the real set, and adding `lost` gives a superset. Every operation preserves
//! this invariant. Granting the lower bound and reporting `lost` thus never widens a permission or drops one silently.

use rookery_engine::mqtt::topic::{has_wildcard, validate_topic_filter};

const DENIED: &str = "a part of it is denied, and no exception can express exactly that part: write rules for the parts \
                      that are needed";

const WIDER_SUBSCRIPTION: &str = "the source denies subscriptions to these topics, but delivers them to a wider subscription; \
                                  here they are not delivered";

const ONE_CLIENT_ID: &str = "the source allows these topics only with a particular client ID";

/// Stands for the client ID in [`SourceFilter::text`]. No client can publish to a topic with this character.
pub const CLIENT_ID_MARK: &str = "\u{1}";

/// A topic filter of one device.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceFilter {
    /// The filter with the device's values substituted. Matching uses only this field.
    pub text: String,
    /// The same filter with the placeholders `{id}`, `{name}`, `{label.KEY}` and `{client_id}`, for use in a rule.
    pub template: String,
}

/// A filter of which every topic is allowed, unless one of the exceptions matches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartialFilter {
    pub filter: SourceFilter,
    /// Sorted. Each overlaps the filter, and none depends on the client ID.
    pub exceptions: Vec<SourceFilter>,
}

/// Topics that the source may allow, but that the imported rules do not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostTopics {
    /// An upper bound on the topics.
    pub filter: SourceFilter,
    /// The original text in the source, if it helps to locate the entry; otherwise empty.
    pub written: String,
    /// The explanation for the report.
    pub reason: &'static str,
}

/// The topics of a denial. Both checks may be conservative approximations.
pub trait DeniedTopics {
    /// True only if every topic of the filter is denied.
    fn covers(&self, filter: &SourceFilter) -> bool;
    /// False only if no topic of the filter is denied.
    fn touches(&self, filter: &SourceFilter) -> bool;
    /// A filter that covers all denied topics, and whether it covers nothing else.
    fn as_exception(&self) -> (SourceFilter, bool);
}

/// The topics that a device may use for one action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSet {
    /// Filters of which every topic is allowed.
    pub sure: Vec<SourceFilter>,
    /// Filters that are allowed apart from their exceptions.
    pub partial: Vec<PartialFilter>,
    /// Further topics that may be allowed.
    pub lost: Vec<LostTopics>,
}

impl SourceFilter {
    /// A filter without placeholders.
    pub fn literal(text: &str) -> Self {
        Self { text: text.to_owned(), template: text.to_owned() }
    }

    /// The inverse of [`Self::levels`].
    pub fn of_levels<'a>(levels: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let (texts, templates): (Vec<&str>, Vec<&str>) = levels.into_iter().unzip();
        Self { text: texts.join("/"), template: templates.join("/") }
    }

    /// Each level as text and as template.
    pub fn levels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.text.split('/').zip(self.template.split('/'))
    }

    /// Replaces each level that satisfies `is_open` with `+`.
    pub fn with_open_levels(&self, is_open: impl Fn(&str) -> bool) -> Self {
        Self::of_levels(self.levels().map(|level| if is_open(level.0) { ("+", "+") } else { level }))
    }

    /// The topics that the filter matches with any client ID.
    pub fn for_any_client(&self) -> Self {
        self.with_open_levels(|level| level.contains(CLIENT_ID_MARK))
    }

    /// Whether this is a valid MQTT topic filter.
    pub fn is_valid(&self) -> bool {
        validate_topic_filter(&self.text).is_ok()
    }

    /// Replaces everything from the first level that satisfies `is_open` with `end`. Unchanged if no level does.
    pub fn cut(&self, is_open: impl Fn(&str) -> bool, end: &str) -> Self {
        match self.text.split('/').position(is_open) {
            Some(0) => Self::literal("#"),
            Some(count) => Self::of_levels(self.levels().take(count).chain([(end, end)])),
            None => self.clone(),
        }
    }

    /// The intersection of two filters. A leading wildcard matches `$` topics here; they are reported, never granted.
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        let (mut left, mut right) = (self.levels(), other.levels());
        let mut both = Vec::new();
        loop {
            match (left.next(), right.next()) {
                (None, None) => break,
                (Some(("#", _)), rest) => {
                    both.extend(rest.into_iter().chain(right));
                    break;
                }
                (rest, Some(("#", _))) => {
                    both.extend(rest.into_iter().chain(left));
                    break;
                }
                (Some(("+", _)), Some(level)) | (Some(level), Some(("+", _))) => both.push(level),
                (Some(one), Some(other)) if one.0 == other.0 => {
                    both.push(if one.0 == one.1 { other } else { one });
                }
                _ => return None,
            }
        }
        Some(Self::of_levels(both)).filter(|both| !both.text.is_empty())
    }
}

impl DeniedTopics for SourceFilter {
    fn covers(&self, filter: &SourceFilter) -> bool {
        if filter.text.starts_with('$') && self.text.starts_with(['+', '#']) {
            return false;
        }
        let mut inner = filter.text.split('/');
        for level in self.text.split('/') {
            match (level, inner.next()) {
                ("#", _) => return true,
                (_, None | Some("#")) => return false,
                ("+", Some(_)) => {}
                (level, Some(other)) if level == other => {}
                _ => return false,
            }
        }
        inner.next().is_none()
    }

    fn touches(&self, filter: &SourceFilter) -> bool {
        self.for_any_client().intersect(&filter.for_any_client()).is_some()
    }

    fn as_exception(&self) -> (SourceFilter, bool) {
        (self.for_any_client(), !self.text.contains(CLIENT_ID_MARK))
    }
}

impl TopicSet {
    /// Exactly the topics of a filter.
    pub fn of(filter: SourceFilter) -> Self {
        Self { sure: vec![filter], ..Self::default() }
    }

    /// Every topic.
    pub fn all() -> Self {
        Self::of(SourceFilter::literal("#"))
    }

    /// An unknown subset of a filter's topics.
    pub fn part_of(filter: SourceFilter, written: &str, reason: &'static str) -> Self {
        Self { lost: vec![LostTopics { filter, written: written.to_owned(), reason }], ..Self::default() }
    }

    /// Adds the topics of another set.
    pub fn add(&mut self, other: Self) {
        self.sure.extend(other.sure);
        self.partial.extend(other.partial);
        self.lost.extend(other.lost);
    }

    /// The filters of the lower bound, each with its exceptions.
    pub fn granted(&self) -> impl Iterator<Item = (&SourceFilter, &[SourceFilter])> {
        let whole = self.sure.iter().map(|filter| (filter, &[][..]));
        whole.chain(self.partial.iter().map(|it| (&it.filter, &it.exceptions[..])))
    }

    /// Adds a filter to the lower bound, with those of the exceptions that matter to it.
    fn grant<'a>(&mut self, filter: SourceFilter, exceptions: impl Iterator<Item = &'a SourceFilter>) {
        let mut exceptions: Vec<_> = exceptions.filter(|it| it.touches(&filter)).cloned().collect();
        exceptions.sort_unstable();
        exceptions.dedup();
        if exceptions.is_empty() {
            self.sure.push(filter);
        } else if !exceptions.iter().any(|it| it.covers(&filter)) {
            self.partial.push(PartialFilter { filter, exceptions });
        }
    }

    fn lose(&mut self, filter: SourceFilter, reason: &'static str) {
        self.lost.push(LostTopics { filter, written: String::new(), reason });
    }

    /// Moves the lower bound to `lost`.
    pub fn into_uncertain(self, reason: &'static str) -> Self {
        let mut uncertain = Self { lost: self.lost, ..Self::default() };
        let filters = self.sure.into_iter().chain(self.partial.into_iter().map(|it| it.filter));
        filters.for_each(|filter| uncertain.lose(filter, reason));
        uncertain
    }

    /// Removes denied topics. A filter that overlaps the denial gets an exception. If that exception removes more than
    /// the source certainly denies, the overlap is `lost`.
    pub fn subtract(&mut self, denied: &impl DeniedTopics, is_certain: bool) {
        let touched = self.sure.extract_if(.., |filter| denied.touches(filter));
        let mut touched: Vec<_> =
            touched.map(|filter| PartialFilter { filter, exceptions: Vec::new() }).collect();
        touched.extend(self.partial.extract_if(.., |it| denied.touches(&it.filter)));
        for PartialFilter { filter, mut exceptions } in touched {
            let (exception, is_exact) = denied.as_exception();
            if !(is_certain && is_exact) {
                self.lose(filter.intersect(&exception).unwrap_or_else(|| filter.clone()), DENIED);
            }
            // The earlier exceptions are already checked. Checking them again would make an import cubic in denials.
            if exception.touches(&filter) {
                if exception.covers(&filter) {
                    continue;
                }
                if let Err(position) = exceptions.binary_search(&exception) {
                    exceptions.insert(position, exception);
                }
            }
            match exceptions.is_empty() {
                true => self.sure.push(filter),
                false => self.partial.push(PartialFilter { filter, exceptions }),
            }
        }
        self.lost.retain(|lost| !(is_certain && denied.covers(&lost.filter)));
    }

    /// Like [`Self::subtract`], for a denial that applies only to subscription filters. In the source, an allowed
    /// filter that is wider than the denial still delivers the denied topics, so they are `lost`.
    pub fn subtract_subscriptions(&mut self, denied: &impl DeniedTopics, is_certain: bool) {
        let allowed = self.granted().map(|(filter, _)| filter);
        let wider = allowed.filter(|filter| denied.touches(filter) && !denied.covers(filter));
        let overlaps: Vec<_> = wider
            .map(|filter| filter.intersect(&denied.as_exception().0).unwrap_or_else(|| filter.clone()))
            .collect();
        self.subtract(denied, is_certain);
        for overlap in overlaps {
            self.lose(overlap, WIDER_SUBSCRIPTION);
        }
    }

    /// Like [`Self::subtract`], for a denial of everything except `spared`.
    pub fn subtract_all_but(&mut self, spared: &Self, is_certain: bool) {
        let before = std::mem::replace(self, self.intersect(spared));
        if !is_certain {
            self.add(before.into_uncertain(DENIED));
        }
    }

    /// The intersection of two sets.
    pub fn intersect(&self, other: &Self) -> Self {
        let mut both = Self::default();
        for (one, own_exceptions) in self.granted() {
            for (filter, exceptions) in other.granted() {
                match one.intersect(filter) {
                    Some(common) => both.grant(common, own_exceptions.iter().chain(exceptions)),
                    None => both.lost.extend(LostTopics::of_one_client(one, filter)),
                }
            }
            both.lost.extend(other.lost.iter().filter_map(|lost| lost.within(one)));
        }
        for lost in &self.lost {
            let filters =
                other.granted().map(|(filter, _)| filter).chain(other.lost.iter().map(|lost| &lost.filter));
            both.lost.extend(filters.filter_map(|filter| lost.within(filter)));
        }
        both.simplify();
        both
    }

    /// Removes duplicate filters and filters that others cover.
    pub fn simplify(&mut self) {
        // Among equal filters, keep the one with placeholders: `{` sorts after the characters of values.
        self.sure
            .sort_unstable_by(|one, other| one.text.cmp(&other.text).then(other.template.cmp(&one.template)));
        self.sure.dedup_by(|later, first| later.text == first.text);
        let wide: Vec<SourceFilter> = self.sure.iter().filter(|it| has_wildcard(&it.text)).cloned().collect();
        let is_inside =
            |filter: &SourceFilter| wide.iter().any(|it| it.text != filter.text && it.covers(filter));
        self.sure.retain(|filter| !is_inside(filter));
        let is_sure =
            |filter: &SourceFilter| self.sure.binary_search_by(|it| it.text.cmp(&filter.text)).is_ok();
        self.partial.retain(|it| !is_sure(&it.filter) && !is_inside(&it.filter));
        self.partial.sort_unstable();
        self.partial.dedup();
        self.lost.retain(|lost| !is_sure(&lost.filter) && !is_inside(&lost.filter));
        self.lost.sort_by(|one, other| {
            (&one.filter.text, &one.written).cmp(&(&other.filter.text, &other.written))
        });
        self.lost.dedup_by(|later, first| {
            later.filter.text == first.filter.text && later.written == first.written
        });
    }
}

impl LostTopics {
    /// The overlap of two filters that intersect only if the client ID has a certain value.
    fn of_one_client(one: &SourceFilter, other: &SourceFilter) -> Option<Self> {
        let has_client_id = one.text.contains(CLIENT_ID_MARK) || other.text.contains(CLIENT_ID_MARK);
        let filter = has_client_id.then(|| one.for_any_client().intersect(&other.for_any_client()))??;
        Some(Self { filter, written: String::new(), reason: ONE_CLIENT_ID })
    }

    fn within(&self, filter: &SourceFilter) -> Option<Self> {
        let filter = self
            .filter
            .intersect(filter)
            .or_else(|| Some(Self::of_one_client(&self.filter, filter)?.filter))?;
        Some(Self { filter, written: self.written.clone(), reason: self.reason })
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::mqtt::topic::levels_match;

    use super::*;

    /// All texts of one to three of these levels.
    fn texts(levels: &[&str]) -> Vec<String> {
        let longer = |texts: &[String]| -> Vec<String> {
            texts.iter().flat_map(|text| levels.iter().map(move |level| format!("{text}/{level}"))).collect()
        };
        let one: Vec<String> = levels.iter().map(|level| (*level).to_owned()).collect();
        let two = longer(&one);
        let three = longer(&two);
        [one, two, three].concat()
    }

    #[test]
    fn both_bounds_hold_for_all_small_filters() {
        let filters = texts(&["a", "b", "+", "#"]).into_iter().map(|text| SourceFilter::literal(&text));
        let filters: Vec<SourceFilter> = filters.filter(SourceFilter::is_valid).collect();
        let topics = texts(&["a", "b", "c"]);
        for (one, other) in filters.iter().flat_map(|one| filters.iter().map(move |other| (one, other))) {
            let both = TopicSet::of(one.clone()).intersect(&TopicSet::of(other.clone()));
            let mut rest = TopicSet::of(one.clone());
            rest.subtract(other, true);
            assert_eq!(rest.lost, []);
            let mut doubtful = TopicSet::of(one.clone());
            doubtful.subtract(other, false);
            for topic in &topics {
                let has = |filter: &SourceFilter| levels_match(&filter.text, topic);
                assert_eq!(both.sure.iter().any(has), has(one) && has(other), "{one:?} {other:?} {topic}");
                let is_granted =
                    rest.granted().any(|(filter, exceptions)| has(filter) && !exceptions.iter().any(has));
                assert_eq!(is_granted, has(one) && !has(other), "{one:?} {other:?} {topic}");
                let is_sure =
                    doubtful.granted().any(|(filter, exceptions)| has(filter) && !exceptions.iter().any(has));
                assert_eq!(is_sure, is_granted);
                assert_eq!(is_sure || doubtful.lost.iter().any(|it| has(&it.filter)), has(one));
            }
        }
    }
}
