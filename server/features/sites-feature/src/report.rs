//! A reply of `INFO sites`, parsed for `larder sites status`, the metrics and the dashboard.

use larder_base::info::{self, Info};
use larder_observe::trouble::Trouble;

/// The states that a link reports.
pub const LINK_STATES: [&str; 7] =
    ["up", "syncing", "standby", "down", "rules-differ", "clocks-differ", "name-conflict"];

/// Numbers by name, in the order of the reply. A node of another version may have more or fewer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteFigures(Vec<(String, i64)>);

impl SiteFigures {
    /// Keeps the fields that are numbers. A name may consist of digits, but is none.
    fn of(fields: &[(&str, &str)]) -> SiteFigures {
        let fields = fields.iter().filter(|(name, _)| *name != "name");
        SiteFigures(fields.filter_map(|&(name, value)| Some((name.to_owned(), value.parse::<i64>().ok()?))).collect())
    }

    pub fn get(&self, wanted: &str) -> Option<i64> {
        self.iter().find(|(name, _)| *name == wanted).map(|(_, number)| number)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        self.0.iter().map(|(name, number)| (name.as_str(), *number))
    }
}

/// What one node reports about its site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteReport {
    pub name: String,
    /// The fields without their prefix `site_`, such as `tombstones`.
    pub figures: SiteFigures,
    pub links: Vec<SiteLinkReport>,
}

/// A node's link to another site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteLinkReport {
    /// The name of the other site.
    pub peer: String,
    /// One of [`LINK_STATES`], unless the node is of a later version.
    pub state: String,
    /// A text for people.
    pub problem: Option<String>,
    pub figures: SiteFigures,
}

impl SiteReport {
    /// `None` if the node belongs to no site.
    pub fn parse(info: &str) -> Option<SiteReport> {
        let info = Info::new(info);
        let fields: Vec<(&str, &str)> =
            info.fields().filter_map(|(name, value)| Some((name.strip_prefix("site_")?, value))).collect();
        let link = |index: usize| {
            let line = text(&fields, &format!("link{index}"))?;
            let parts: Vec<(&str, &str)> = info::parts(&line).collect();
            Some(SiteLinkReport {
                peer: text(&parts, "name").unwrap_or_default(),
                state: text(&parts, "state").unwrap_or_default(),
                problem: text(&fields, &format!("link{index}_problem")),
                figures: SiteFigures::of(&parts),
            })
        };
        let links = (0..).map_while(link).collect();
        Some(SiteReport { name: text(&fields, "name")?, figures: SiteFigures::of(&fields), links })
    }
}

/// The value of a field, without control characters: a problem may quote another site, and end up on a terminal.
fn text(fields: &[(&str, &str)], wanted: &str) -> Option<String> {
    fields.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value.replace(char::is_control, " "))
}

impl SiteLinkReport {
    /// Whether the link works, or the node needs none.
    pub fn is_ok(&self) -> bool {
        matches!(self.state.as_str(), "up" | "syncing" | "standby")
    }

    /// `None` if the state is fine and the node reports no problem.
    pub fn trouble(&self) -> Option<Trouble> {
        if self.is_ok() && self.problem.is_none() {
            return None;
        }
        let peer = &self.peer;
        let title = match self.state.as_str() {
            "down" => format!("the link to site {peer} is down"),
            "rules-differ" => format!("the rules of site {peer} differ"),
            "clocks-differ" => format!("the clock of site {peer} differs"),
            "name-conflict" => format!("the link to site {peer} has a name conflict"),
            _ => format!("the link to site {peer} has a problem"),
        };
        Some(Trouble::new(title, self.problem.as_deref().unwrap_or("See the node's log.")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_have_figures_and_problems() {
        let info = "# Sites\r\nsite_name:1\r\nsite_tombstones:12\r\n\
                    site_link0:name=2,state=up,clock_difference_ms=-3\r\n\
                    site_link1:name=west,state=down\r\nsite_link1_problem:h:1 says\x1ba=b, c\r\n";
        let report = SiteReport::parse(info).unwrap();
        assert_eq!(report.name, "1");
        assert_eq!(report.figures.iter().collect::<Vec<_>>(), [("tombstones", 12)]);
        assert_eq!(report.links[0].figures.iter().collect::<Vec<_>>(), [("clock_difference_ms", -3)]);
        assert_eq!(report.links[0].trouble(), None);
        assert_eq!(report.links[1].trouble(), Some(Trouble::new("the link to site west is down", "h:1 says a=b, c")));
        assert_eq!(SiteReport::parse(""), None);
    }

    #[test]
    fn only_three_states_are_no_trouble() {
        let is_fine = |state: &&str| {
            let report = SiteReport::parse(&format!("site_name:east\nsite_link0:name=west,state={state}")).unwrap();
            report.links[0].trouble().is_none()
        };
        let fine: Vec<&str> = LINK_STATES.into_iter().chain(["unknown"]).filter(is_fine).collect();
        assert_eq!(fine, ["up", "syncing", "standby"]);
    }
}
