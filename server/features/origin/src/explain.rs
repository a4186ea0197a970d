//! What `CACHE.RULE EXPLAIN` says about capture: what a key depends on, and what a change does to it.
//!
//! The sentences come from the origins file and the reader's report, so all nodes give the same ones. They say nothing
//! about what is cached.

use crate::capture::{CaptureStatus, Target, TargetKeys};
use crate::origins::Origins;
use crate::pattern::Template;
use larder_capture::Dependent;

impl Origins {
    /// Says how the logs of databases keep a key right. Empty if none does.
    pub fn explain_capture(&self, db: usize, key: &[u8]) -> Vec<String> {
        let Ok(name) = str::from_utf8(key) else { return Vec::new() };
        let source = self.source_of(db, key);
        let tags = source.as_ref().and_then(|source| source.tags_of(key)).unwrap_or_default();
        let mut lines = Vec::new();
        for origin in self.all() {
            let Some(capture) = origin.capture() else { continue };
            let (status, count) = (capture.status(), lines.len());
            let whose = format!("the log of the origin '{}'", origin.name);
            let definition = capture.definition();
            for target in definition.targets.iter().filter(|target| target.db == db) {
                let found = match &target.keys {
                    TargetKeys::Loaded { refreshes, .. } => {
                        let own = source.as_ref().filter(|source| source.capture_id() == Some(target.id.as_str()));
                        let effect = if *refreshes { "loads it again, and serves it meanwhile" } else { "removes it" };
                        let parts = own.and_then(|source| source.parts(key)).map(|mut parts| parts.split_off(1));
                        parts.map(|parts| (format!("When {whose} shows a change, the node {effect}."), parts))
                    }
                    TargetKeys::Mapped(template) => placeholder_values(template, name)
                        .filter(|_| target.produces(template, name))
                        .map(|values| (format!("When {whose} shows a change, a mapping removes it."), values)),
                    TargetKeys::Tagged(template) => {
                        tags.iter().filter(|tag| target.produces(template, tag)).find_map(|tag| {
                            let effect = format!("a mapping removes it by its tag '{}'", tag.escape_debug());
                            Some((
                                format!("When {whose} shows a change, {effect}."),
                                placeholder_values(template, tag)?,
                            ))
                        })
                    }
                };
                if let Some((effect, values)) = found {
                    lines.push(effect);
                    lines.extend(dependencies(target, &values, &status));
                }
            }
            if status.problem.is_some() && lines.len() > count {
                lines.push("At present, this node is not following that log: INFO origins says why.".to_owned());
            }
        }
        lines
    }
}

/// What the reader has found out about a target, and the values of its placeholders in one key.
fn dependencies(target: &Target, values: &[String], status: &CaptureStatus) -> Vec<String> {
    let Some(report) = status.report.dependents.get(&target.id) else {
        return vec!["The node that reads the log has not reported yet what it depends on.".to_owned()];
    };
    let names: Vec<&String> = match &target.dependent {
        Dependent::Query(query) => query.parts.iter().map(|(name, _)| name).collect(),
        Dependent::Mapping(mapping) => mapping.placeholders.iter().collect(),
    };
    let values: Vec<String> =
        names.iter().zip(values).map(|(name, value)| format!("{{{name}}} is '{}'", value.escape_debug())).collect();
    let mut lines = [&report.explanation[..], &report.advice].concat();
    if !values.is_empty() {
        lines.push(format!("For this key, {}.", values.join(" and ")));
    }
    lines.extend(report.problem.iter().map(|problem| format!("These changes cannot be followed: {problem}.")));
    lines
}

/// Values for the placeholders that make a template into a text, if there are any. Each is as short as possible.
fn placeholder_values(template: &Template, text: &str) -> Option<Vec<String>> {
    let Some(((prefix, _), others)) = template.holes.split_first() else {
        return (template.end == text).then(Vec::new);
    };
    let mut rest = text.strip_prefix(prefix.as_str())?.strip_suffix(template.end.as_str())?;
    let mut values = Vec::new();
    for (separator, _) in others {
        let (value, behind) = rest.split_once(separator.as_str())?;
        values.push(value.to_owned());
        rest = behind;
    }
    values.push(rest.to_owned());
    Some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_covers_the_keys_that_some_row_could_name() {
        let holes = vec![("team:".to_owned(), 0), (":user:".to_owned(), 1)];
        let template = Template { holes, end: ":card".to_owned() };
        let values = |key| placeholder_values(&template, key).map(|values| values.join("|"));
        assert_eq!(values("team:a:b:user:7:card").as_deref(), Some("a:b|7"));
        assert_eq!(["team:1:user:7", "team:card", "team:1:card"].map(values), [None, None, None]);
        let fixed = Template { holes: Vec::new(), end: "menu".to_owned() };
        assert_eq!(["menu", "menus"].map(|key| placeholder_values(&fixed, key)), [Some(Vec::new()), None]);
    }
}
