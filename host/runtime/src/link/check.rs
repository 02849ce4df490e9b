//! Compares an interface that a component imports with the exports of its link's target.
//!
//! This module chooses the exported version, and applies the rule of [`Fit`] to each function. Calls, deploys, conditions and
//! views all use it, wherever the two sides run.

use weft_compose::exports::Exports;
use weft_compose::serving_export;
use weft_engine::component::description::{Description, Function, Interface};
use weft_lattice::codec::{DifferenceKind, Fit, Severity, Side};

/// The words for the two sides of a link.
pub const SIDES: [&str; 2] = ["the caller", "the callee"];

/// The target of a link.
#[derive(Clone, Copy)]
pub enum Exporter<'a> {
    /// An actor.
    Actor(&'a Description),
    /// A custom provider.
    Provider(&'a Exports),
}

impl<'a> Exporter<'a> {
    /// The names of the exported interfaces.
    pub fn interfaces(self) -> Vec<&'a str> {
        match self {
            Self::Actor(actor) => actor.exports.iter().map(|export| &*export.interface).collect(),
            Self::Provider(provider) => provider.interfaces().map(|(name, _)| &**name).collect(),
        }
    }

    /// The exported interface that serves `import`.
    pub fn serving(self, import: &str) -> Option<&'a str> {
        serving_export(import, self.interfaces().into_iter())
    }

    /// The names and signatures of the functions of an exported interface.
    pub fn functions(self, interface: &str) -> Vec<(&'a str, &'a str)> {
        match self {
            Self::Actor(actor) => {
                let named = actor
                    .exports
                    .iter()
                    .filter(|export| export.interface == interface);
                named
                    .flat_map(|export| &export.functions)
                    .map(|own| (&*own.name, &*own.signature))
                    .collect()
            }
            Self::Provider(provider) => {
                let named = provider.interfaces().filter(|(name, _)| *name == interface);
                named
                    .flat_map(|(_, functions)| functions)
                    .map(|(name, signature)| (&**name, &**signature))
                    .collect()
            }
        }
    }

    /// The signature of a function of an exported interface.
    pub fn signature(self, interface: &str, function: &str) -> Option<&'a str> {
        match self {
            Self::Actor(actor) => actor
                .export(interface, function)
                .map(|(_, found)| &*found.signature),
            Self::Provider(provider) => provider.signature(interface, function),
        }
    }
}

/// A reason why calls through a link fail, or give wrong results.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Misfit {
    /// The effect on calls.
    pub severity: Severity,
    /// The function, unless all functions are affected.
    pub function: Option<String>,
    /// One sentence that names the function and the difference.
    pub text: String,
}

impl Misfit {
    /// A reason why no call through a link can be made.
    pub fn of_link(text: String) -> Self {
        Self {
            severity: Severity::AllCallsFail,
            function: None,
            text,
        }
    }

    /// Lists the differences of a function that affect calls. `sides` are the words for its caller and its callee.
    pub fn of_function(fit: &Fit, (interface, function): (&str, &str), sides: [&str; 2]) -> Vec<Self> {
        let misfits = fit.differences.iter().filter_map(|difference| {
            let effect = match difference.severity {
                Severity::Compatible => return None,
                Severity::SomeCallsFail => ", so a call that carries it fails",
                Severity::AllCallsFail => "",
                Severity::WrongResults => ", and arguments are passed by position",
            };
            Some(Self {
                severity: difference.severity,
                function: Some(function.to_owned()),
                text: format!(
                    "in `{function}` of {interface}, {}{effect}",
                    difference.describe(sides)
                ),
            })
        });
        misfits.collect()
    }

    /// Returns the entries of `after` that make calls worse than they were with `before`.
    pub fn added(before: &[Self], after: &[Self]) -> Vec<Self> {
        let is_added = |misfit: &&Self| {
            let fails_in = |all: &[Self]| {
                let mut stopping = all
                    .iter()
                    .filter(|other| other.severity == Severity::AllCallsFail);
                stopping.any(|other| other.function.is_none() || other.function == misfit.function)
            };
            match misfit.severity {
                // A call that has failed so far must not begin to run with the wrong arguments.
                Severity::WrongResults => !before.contains(misfit) || fails_in(before) && !fails_in(after),
                _ => !before.contains(misfit) && !fails_in(before),
            }
        };
        after.iter().filter(is_added).cloned().collect()
    }

    /// Describes the worst of `misfits` in one sentence, if there are any.
    pub fn summary(misfits: &[Self]) -> Option<String> {
        const LISTED_MAX: usize = 4;
        let mut worst = Vec::from_iter(misfits);
        worst.sort_by_key(|misfit| std::cmp::Reverse(misfit.severity));
        let mut texts: Vec<_> = worst
            .iter()
            .take(LISTED_MAX)
            .map(|misfit| misfit.text.clone())
            .collect();
        texts
            .extend((misfits.len() > LISTED_MAX).then(|| format!("and {} more", misfits.len() - LISTED_MAX)));
        (!texts.is_empty()).then(|| texts.join("; "))
    }
}

/// How an imported interface fits the target of its link.
pub struct InterfaceFit<'a> {
    import: &'a Interface,
    target: Exporter<'a>,
    /// The exported interface that serves the import.
    export: Option<&'a str>,
    /// Each imported function, with `None` if the target lacks it.
    pub(super) functions: Vec<(&'a Function, Option<Fit>)>,
}

impl<'a> InterfaceFit<'a> {
    /// Compares `import` with the exports of `target`.
    pub fn of(import: &'a Interface, target: Exporter<'a>) -> Self {
        Self::with(import, target, target.serving(&import.interface))
    }

    fn with(import: &'a Interface, target: Exporter<'a>, export: Option<&'a str>) -> Self {
        let fit = |function: &Function| {
            let signature = target.signature(export?, &function.name)?;
            let is_equal = function.types.is_some() && function.signature == signature;
            Some(if is_equal {
                Fit::default()
            } else {
                Fit::of(&function.signature, signature)
            })
        };
        let functions = import
            .functions
            .iter()
            .map(|function| (function, fit(function)))
            .collect();
        Self {
            import,
            target,
            export,
            functions,
        }
    }

    /// The reasons why calls fail or give wrong results.
    pub fn misfits(&self) -> Vec<Misfit> {
        let import = &self.import.interface;
        let Some(export) = self.export else {
            let offered = Some(self.target.interfaces().join(", ")).filter(|names| !names.is_empty());
            let called = self
                .import
                .functions
                .iter()
                .map(|function| format!("`{}`", function.name));
            return vec![Misfit::of_link(format!(
                "the caller imports {import}, but the target exports {}, so it cannot call {}",
                offered.as_deref().unwrap_or("no interface"),
                weft_compose::text::one_line(&called.collect::<Vec<_>>().join(", "), 200)
            ))];
        };
        let of_function = |(Function { name, .. }, fit): &(&Function, Option<Fit>)| match fit {
            Some(fit) => Misfit::of_function(fit, (import, name), SIDES),
            None => vec![Misfit {
                function: Some(name.clone()),
                ..Misfit::of_link(format!(
                    "the caller imports the function `{name}` of {import}, which the target's {export} does not have"
                ))
            }],
        };
        self.functions.iter().flat_map(of_function).collect()
    }

    fn fits(&self) -> impl Iterator<Item = (&Function, &Fit)> + Clone {
        self.functions
            .iter()
            .filter_map(|(function, fit)| Some((*function, fit.as_ref()?)))
    }

    /// Describes each optional parameter that has another name in the callee.
    pub fn renamed_optional_parameters(&self) -> impl Iterator<Item = String> {
        self.fits().flat_map(|(function, fit)| {
            let differences = fit.differences.iter();
            differences
                .filter(|difference| matches!(difference.kind, DifferenceKind::RenamedOptionalParameter(_)))
                .map(|difference| format!("in `{}`, {}", function.name, difference.describe(SIDES)))
        })
    }

    /// Describes each optional field that the caller lacks in a record that it both receives and sends. `all` are the caller's
    /// imports from one target, because it may read through one interface and write through another.
    pub fn erased_fields(all: &[Self]) -> Vec<String> {
        let sent_by = |side: Side| {
            all.iter().flat_map(Self::fits).flat_map(move |(function, fit)| {
                fit.differences
                    .iter()
                    .filter_map(move |difference| match &difference.kind {
                        DifferenceKind::NewField { sender, record } if *sender == side => {
                            Some((&function.name, (record, difference.place.rsplit('.').next()?)))
                        }
                        _ => None,
                    })
            })
        };
        let erased = sent_by(Side::Caller).filter_map(|(writer, field)| {
            let (reader, (_, name)) = sent_by(Side::Callee).find(|(_, received)| *received == field)?;
            Some(format!(
                "the caller receives a record from `{reader}` and sends it to `{writer}`, but lacks its field `{name}`, so writing \
                 the record back erases that field"
            ))
        });
        erased.collect()
    }
}
