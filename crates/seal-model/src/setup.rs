//! The facts of a search that no action changes. Each model gives its own scenario and rules.

pub(crate) struct Setup<'a, Scenario, Rule> {
    pub scenario: &'a Scenario,
    pub removed_rules: &'a [Rule],
}

impl<'a, Scenario, Rule: PartialEq> Setup<'a, Scenario, Rule> {
    pub fn new(scenario: &'a Scenario, removed_rules: &'a [Rule]) -> Self {
        Setup { scenario, removed_rules }
    }

    pub fn obeys(&self, rule: Rule) -> bool {
        !self.removed_rules.contains(&rule)
    }

    /// Whether a rule that demands `condition` lets something happen.
    pub fn allows(&self, rule: Rule, condition: bool) -> bool {
        condition || !self.obeys(rule)
    }
}
