//! A topic's size is the sum of its leaders' parts. A leader that dies takes its part with it until another is elected.

/// The sum is whole again once it lacks no more than this share of the part. The sizes of replicas differ a little.
const TOLERANCE: f64 = 0.25;

/// Blanks each dip of `total` that begins where one of its `parts` ends, and from which it recovers.
pub fn blank_incomplete(total: &mut [Option<f64>], parts: &[Vec<Option<f64>>]) {
    for index in 1..total.len() {
        let Some(before) = total[index - 1] else { continue };
        let ended = parts.iter().filter(|part| part.get(index) == Some(&None));
        let Some(lost) = ended.filter_map(|part| part[index - 1]).reduce(|sum, size| sum + size) else { continue };
        let is_whole = |size: &Option<f64>| *size >= Some(before - lost * TOLERANCE);
        let length = total[index..].iter().position(is_whole).unwrap_or(0);
        total[index..index + length].fill(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The total of two nodes. Zero stands for a blank.
    fn check(first: [u32; 4], second: [u32; 4]) -> [u32; 4] {
        let value = |size: u32| (size > 0).then_some(f64::from(size));
        let mut total = std::array::from_fn(|index| value(first[index] + second[index]));
        blank_incomplete(&mut total, &[first, second].map(|part| part.map(value).to_vec()));
        total.map(|size| size.unwrap_or(0.0) as u32)
    }

    #[test]
    fn only_the_dip_of_a_lost_part_is_blank() {
        let killed = check([500, 0, 260, 550], [257, 260, 263, 270]);
        assert_eq!(killed, [757, 0, 0, 820]);
        let handed_over = check([500, 0, 0, 0], [250, 740, 760, 770]);
        assert_eq!(handed_over, [750, 740, 760, 770]);
        let purged = check([500, 10, 300, 600], [250, 5, 150, 300]);
        assert_eq!(purged, [750, 15, 450, 900]);
        let purged_and_moved = check([500, 0, 0, 0], [250, 10, 20, 30]);
        assert_eq!(purged_and_moved, [750, 10, 20, 30]);
    }
}
