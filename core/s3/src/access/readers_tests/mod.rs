//! Checks `domain::bucket::readers` against the authorizer.
//!
//! | property | says |
//! |---|---|
//! | sound | if a request is allowed now, and was refused at both ports, signed and unsigned, there is a gain for its sender |
//! | summary | if a request is allowed without a permission, a way names its sender |
//! | exact | without open conditions, each gain for an object has such a request as its witness |
//! | quiet | the same policy in other words, and for another name of the bucket, is no gain |
//!
//! `PROPTEST_CASES` and `PROPTEST_RNG_SEED` select other cases.

mod faults;
mod oracle;
mod universe;

use std::{cell::Cell, sync::Arc};

use faults::Fault;
use mews_domain::{
    bucket::readers::{Readers, Way, Who},
    policy::action::ActionSet,
};
use mews_store::table::access::{BucketRow, Permissions};
use oracle::{NodeOptions, Oracle, Probe, Sender, list_senders};
use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::{Config, RngSeed, TestCaseError, TestRunner},
};
use universe::{Attributes, BUCKET, Case, generate_case, rephrase_statements};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Property {
    Sound,
    Summary,
    Exact,
    Quiet,
}

type Violation = (Property, String);

/// A request that the later state allows.
struct Allowed<'a> {
    probe: &'a Probe,
    sender: Sender,
    allows_unsigned: bool,
    /// Whether the earlier state has refused it, also without its signature.
    is_new: bool,
}

impl Allowed<'_> {
    fn is_named_by(&self, way: &Way) -> bool {
        let is_sender = match (&way.who, self.sender) {
            (Who::Anybody, _) => true,
            (_, None) => false,
            (Who::EveryKey | Who::KeysById, Some(_)) => true,
            (Who::Key(named), Some((id, _))) => named == id,
            (Who::PermittedKeys, Some((_, permissions))) => permissions != Permissions::default(),
        };
        is_sender && way.actions.intersects(self.probe.action)
    }

    /// Whether it comes from the least privileged sender of this group.
    fn is_typical_of(&self, who: &Who) -> bool {
        match (who, self.sender) {
            (Who::Anybody, sender) => sender.is_none(),
            (_, None) => false,
            (Who::EveryKey | Who::KeysById, Some(key)) => {
                key == ("another", Permissions::default())
            }
            (Who::Key(named), Some((id, _))) => named == id,
            (Who::PermittedKeys, Some((_, permissions))) => permissions != Permissions::default(),
        }
    }

    fn has_permission(&self) -> bool {
        let needs = self.probe.request.op.needs();
        self.sender.is_some_and(|(_, permissions)| needs.is_met_by(permissions))
    }

    fn describe(&self) -> String {
        let head = &self.probe.request.head;
        format!("{} {} by {:?}", head.method, String::from_utf8_lossy(&head.target), self.sender)
    }
}

/// A case with the answers of the authorizer.
struct Trial<'a> {
    case: &'a Case,
    rows: [Arc<BucketRow>; 2],
    attributes: [Attributes; 2],
    /// The texts of both policies.
    policies: String,
    allowed: Vec<Allowed<'a>>,
}

impl<'a> Trial<'a> {
    fn new(oracle: &'a Oracle, case: &'a Case) -> Self {
        let states = [&case.before, &case.after];
        let rows = states.map(|state| Arc::new(state.build_row(&state.print_statements(BUCKET))));
        let attributes = states.map(universe::State::build_attributes);
        let policies: String = rows.iter().filter_map(|row| row.policy.value.as_deref()).collect();
        let before = (&rows[0], &attributes[0]);
        let after = (&rows[1], &attributes[1]);
        let proxy_options =
            if policies.contains("SourceIp") { &[true, false][..] } else { &[true] };
        let senders = list_senders();
        let mut allowed = Vec::new();
        for probe in oracle.select_probes(&case.keys, &policies) {
            for &has_trusted_proxies in proxy_options {
                let open = NodeOptions { allows_unsigned: true, has_trusted_proxies };
                let closed = NodeOptions { allows_unsigned: false, ..open };
                let was_allowed = |sender| oracle.allows(open, before, sender, &probe.request);
                let was_public = was_allowed(None);
                for &sender in &senders {
                    if !oracle.allows(open, after, sender, &probe.request) {
                        continue;
                    }
                    let is_new = !was_public && !was_allowed(sender);
                    allowed.push(Allowed { probe, sender, allows_unsigned: true, is_new });
                    if oracle.allows(closed, after, sender, &probe.request) {
                        allowed.push(Allowed { probe, sender, allows_unsigned: false, is_new });
                    }
                }
            }
        }
        Self { case, rows, attributes, policies, allowed }
    }

    fn check_properties(&self, fault: Fault) -> Result<(), Violation> {
        // A comparison of whole buckets assumes that no object changes.
        if self.attributes[0] == self.attributes[1] {
            self.check_soundness(&self.list_gains(fault, None), None)?;
        }
        self.check_summary(fault, None)?;
        for key in self.case.keys {
            let gains = self.list_gains(fault, Some(key));
            self.check_soundness(&gains, Some(key))?;
            self.check_summary(fault, Some(key))?;
            self.check_exactness(&gains, key)?;
        }
        self.check_quietness(fault)
    }

    /// Without a key, the gains are those of the whole bucket.
    fn list_gains(&self, fault: Fault, key: Option<&str>) -> Vec<Way> {
        let objects = key.map(|key| self.attributes.each_ref().map(|it| it.describe_object(key)));
        fault.list_gains(&self.rows[0], &self.rows[1], objects)
    }

    fn list_allowed(&self, key: Option<&str>) -> impl Iterator<Item = &Allowed<'a>> {
        self.allowed.iter().filter(move |it| key.is_none_or(|key| it.probe.reveals(key)))
    }

    fn check_soundness(&self, gains: &[Way], key: Option<&str>) -> Result<(), Violation> {
        for request in self.list_allowed(key).filter(|request| request.is_new) {
            if !gains.iter().any(|gain| request.is_named_by(gain)) {
                return Err((Property::Sound, format!("{}: {gains:?}", request.describe())));
            }
        }
        Ok(())
    }

    fn check_summary(&self, fault: Fault, key: Option<&str>) -> Result<(), Violation> {
        for allows_unsigned in [true, false] {
            let mut readers = Readers::of(&self.rows[1], allows_unsigned);
            if let Some(key) = key {
                readers = readers.narrow(self.attributes[1].describe_object(key));
            }
            let ways = fault.distort_ways(readers.list_ways(), allows_unsigned);
            let ways_of_alice = [false, true].map(|it| readers.list_ways_of_key("alice", it));
            for request in self.list_allowed(key) {
                if request.allows_unsigned != allows_unsigned || request.has_permission() {
                    continue;
                }
                let mut answers = vec![&ways];
                if let Some(("alice", permissions)) = request.sender {
                    answers
                        .push(&ways_of_alice[usize::from(permissions != Permissions::default())]);
                }
                for ways in answers {
                    if !ways.iter().any(|way| request.is_named_by(way)) {
                        return Err((
                            Property::Summary,
                            format!("{}: {ways:?}", request.describe()),
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    fn check_exactness(&self, gains: &[Way], key: &str) -> Result<(), Violation> {
        let open_parts = ["SourceIp", "Referer", "s3:prefix", "authType", "${", "Like", "Later"];
        if open_parts.iter().any(|part| self.policies.contains(part)) {
            return Ok(());
        }
        for gain in gains {
            for name in gain.actions.list_names() {
                let action = ActionSet::from_names(&[name]);
                let is_witness = |request: &Allowed<'_>| {
                    request.is_new
                        && request.probe.action == action
                        && request.is_typical_of(&gain.who)
                };
                if !self.list_allowed(Some(key)).any(is_witness) {
                    return Err((Property::Exact, format!("{name} of {key}: {gain:?}")));
                }
            }
        }
        Ok(())
    }

    fn check_quietness(&self, fault: Fault) -> Result<(), Violation> {
        let state = &self.case.after;
        let rephrased = state.build_row(&rephrase_statements(state.print_statements("renamed")));
        let object = self.attributes[1].describe_object(self.case.keys[0]);
        for [before, after] in [[&*self.rows[1], &rephrased], [&rephrased, &self.rows[1]]] {
            for objects in [None, Some([object; 2])] {
                let gains = fault.list_gains(before, after, objects);
                if !gains.is_empty() {
                    return Err((Property::Quiet, format!("{:?}: {gains:?}", rephrased.policy)));
                }
            }
        }
        Ok(())
    }
}

fn configure_search() -> Config {
    let mut config = Config { failure_persistence: None, ..Config::default() };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(1);
    }
    config
}

#[test]
fn readers_agree_with_the_authorizer() {
    let oracle = Oracle::new();
    let config = configure_search();
    let cases = config.cases;
    let cases_without_gain = Cell::new(0);
    let result = TestRunner::new(config).run(&generate_case(), |case| {
        let trial = Trial::new(&oracle, &case);
        let mut selections = [None].into_iter().chain(case.keys.map(Some));
        if selections.all(|key| trial.list_gains(Fault::None, key).is_empty()) {
            cases_without_gain.update(|count| count + 1);
        }
        trial.check_properties(Fault::None).map_err(|(property, details)| {
            let Trial { rows, attributes, .. } = &trial;
            TestCaseError::fail(format!("{property:?}: {details}\n{rows:?}\n{attributes:?}"))
        })
    });
    if let Err(failure) = result {
        panic!("{failure}");
    }
    // An answer that always finds a gain is sound, so the cases must be able to refute it. An
    // answer that never finds one must fail as often.
    let without_gain = cases_without_gain.get();
    println!("{without_gain} of {cases} cases have no gain");
    assert!((cases / 3..cases * 3 / 4).contains(&without_gain), "{without_gain} of {cases}");
}

#[test]
fn properties_refute_each_planted_fault() {
    const CASES_MAX: usize = 20_000;
    let mut uncaught = vec![
        (Fault::LimitedWebsiteIsPublic, Property::Sound),
        (Fault::TagsGiveNoAccess, Property::Sound),
        (Fault::SingleSettings, Property::Sound),
        (Fault::PolicyIgnoresTheBlock, Property::Sound),
        (Fault::OptionClosesSignedAccess, Property::Summary),
        (Fault::PolicyNamesNoKeys, Property::Summary),
        (Fault::ObjectsHaveNoAcls, Property::Summary),
        (Fault::PolicyIsComparedAsText, Property::Quiet),
        (Fault::ObjectIsNotSelected, Property::Exact),
    ];
    let oracle = Oracle::new();
    let mut runner = TestRunner::new(configure_search());
    let strategy = generate_case();
    for number in 1..=CASES_MAX {
        let case = strategy.new_tree(&mut runner).expect("a case").current();
        let trial = Trial::new(&oracle, &case);
        uncaught.retain(|(fault, wanted)| {
            let is_caught = trial.check_properties(*fault).is_err_and(|(it, _)| it == *wanted);
            if is_caught {
                println!("{fault:?} is caught by case {number}");
            }
            !is_caught
        });
        if uncaught.is_empty() {
            return;
        }
    }
    panic!("not caught: {uncaught:?}");
}
