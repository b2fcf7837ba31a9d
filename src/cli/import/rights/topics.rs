//! Conservative set operations on topics, for converting permissions to topic rules.
//!
//! Rules can only allow MQTT filters. Other products also have denials and other wildcards, so their permissions cannot
//! always be expressed exactly. A [`TopicSet`] therefore keeps two bounds: `sure` is a subset of the real set, and
//! `sure` plus `lost` is a superset. Every operation preserves this invariant. Granting `sure` and reporting `lost`
//! thus never widens a permission or drops one silently.

use rookery_engine::mqtt::topic::{has_wildcard, validate_topic_filter};

const DENIED: &str =
    "a part of it is denied, and rules only allow: write rules for the parts that are needed";

/// A topic filter of one device.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceFilter {
    /// The filter with the device's values substituted. Matching uses only this field.
    pub text: String,
    /// The same filter with the placeholders `{id}`, `{name}` and `{label.KEY}`, for use in a rule.
    pub template: String,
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
}

/// The topics that a device may use for one action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSet {
    /// Filters of which every topic is allowed.
    pub sure: Vec<SourceFilter>,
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
        self.intersect(filter).is_some()
    }
}

impl TopicSet {
    /// Exactly the topics of a filter.
    pub fn of(filter: SourceFilter) -> Self {
        Self { sure: vec![filter], lost: Vec::new() }
    }

    /// Every topic.
    pub fn all() -> Self {
        Self::of(SourceFilter::literal("#"))
    }

    /// An unknown subset of a filter's topics.
    pub fn part_of(filter: SourceFilter, written: &str, reason: &'static str) -> Self {
        Self { sure: Vec::new(), lost: vec![LostTopics { filter, written: written.to_owned(), reason }] }
    }

    /// Adds the topics of another set.
    pub fn add(&mut self, other: Self) {
        self.sure.extend(other.sure);
        self.lost.extend(other.lost);
    }

    /// Moves all `sure` filters to `lost`.
    pub fn into_uncertain(mut self, reason: &'static str) -> Self {
        let lost = self.sure.drain(..).map(|filter| LostTopics { filter, written: String::new(), reason });
        self.lost.extend(lost);
        self
    }

    /// Removes denied topics. A filter cannot be granted in part, so one that overlaps the denial moves to `lost`. A
    /// fully covered filter is dropped if the denial is certain, and is otherwise `lost` too.
    pub fn subtract(&mut self, denied: &impl DeniedTopics, is_certain: bool) {
        let touched = self.sure.extract_if(.., |filter| denied.touches(filter));
        self.lost.extend(touched.map(|filter| LostTopics { filter, written: String::new(), reason: DENIED }));
        self.lost.retain(|lost| !(is_certain && denied.covers(&lost.filter)));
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
        for one in &self.sure {
            both.sure.extend(other.sure.iter().filter_map(|filter| one.intersect(filter)));
            both.lost.extend(other.lost.iter().filter_map(|lost| lost.within(one)));
        }
        for lost in &self.lost {
            let filters = other.sure.iter().chain(other.lost.iter().map(|lost| &lost.filter));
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
    fn within(&self, filter: &SourceFilter) -> Option<Self> {
        let filter = self.filter.intersect(filter)?;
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
            for topic in &topics {
                let has = |filter: &SourceFilter| levels_match(&filter.text, topic);
                assert_eq!(both.sure.iter().any(has), has(one) && has(other), "{one:?} {other:?} {topic}");
                let (is_sure, is_lost) =
                    (rest.sure.iter().any(has), rest.lost.iter().any(|it| has(&it.filter)));
                let is_real = has(one) && !has(other);
                assert!(if is_real { is_sure || is_lost } else { !is_sure }, "{one:?} {other:?} {topic}");
            }
        }
    }
}
