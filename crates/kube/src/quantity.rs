//! Kubernetes' quantities and percentages.

use crate::object::Field;

/// A quantity such as `100m` or `1.5Gi`, in thousandths.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quantity(pub u128);

impl Quantity {
    /// Reads a quantity. Zero counts as absent.
    pub(crate) fn read(field: &Field) -> Option<Self> {
        let parsed = Self::parse(field.scalar()?.trim());
        parsed.or_else(|| field.fail("expected a quantity such as 500m or 128Mi")).filter(|it| it.0 > 0)
    }

    /// Parses a quantity, or returns `None` if `text` is not one.
    pub fn parse(text: &str) -> Option<Self> {
        let (number, suffix) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len()));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;

        let position = |suffixes: &[&str]| suffixes.iter().position(|it| *it == suffix);
        let binary = position(&["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]);
        let exponent = match position(&["n", "u", "m", "", "k", "M", "G", "T", "P", "E"]) {
            Some(index) => 3 * index as i64 - 9,
            None if binary.is_some() => 0,
            None => suffix.strip_prefix(['e', 'E'])?.parse::<i8>().ok()?.into(),
        };

        let value = digits.checked_mul(1 << (10 * binary.unwrap_or(0)))?;
        let exponent = exponent + 3 - fraction.len() as i64;
        let scale = 10u128.checked_pow(exponent.unsigned_abs().try_into().ok()?)?;
        if exponent < 0 { Some(Self(value.div_ceil(scale))) } else { value.checked_mul(scale).map(Self) }
    }

    /// Formats the quantity as a number of cores.
    pub fn cpus(self) -> String {
        (self.0 as f64 / 1000.0).to_string()
    }

    /// Formats the quantity as a Compose size, whose units are binary.
    pub fn size(self) -> String {
        let bytes = self.0.div_ceil(1000);
        let unit = [(30, "G"), (20, "M"), (10, "K")].into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits);
        unit.map_or_else(|| bytes.to_string(), |(bits, unit)| format!("{}{unit}", bytes >> bits))
    }
}

/// Reads a number of replicas, or a percentage of `total`. The result may have a fraction.
pub fn replicas(field: &Field, total: u64) -> Option<f64> {
    let Some(text) = field.text() else { return field.number().map(|number| number as f64) };
    match text.strip_suffix('%').map(str::parse::<u16>) {
        Some(Ok(percent)) => Some(total as f64 * f64::from(percent) / 100.0),
        _ => field.fail("expected an integer or a percentage"),
    }
}

/// Returns the requested amount of a resource, which defaults to its limit.
pub fn requested(resources: &Field, name: &str) -> Option<Quantity> {
    let request = resources.get("requests").child(name);
    Quantity::read(&if request.exists() { request } else { resources.get("limits").child(name) })
}
