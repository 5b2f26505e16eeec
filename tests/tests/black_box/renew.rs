//! `holdfast renew` loses no certificate of another authority.

use crate::bed::{Bed, holdfast, said};

#[test]
fn a_certificate_of_another_authority_is_left_alone_or_kept() {
    // Both authorities have the same name.
    let one_node = ["--regions", "eu", "--nodes", "1"];
    let bed = Bed::init(&one_node);
    let other = Bed::init(&one_node);
    let path = |bed: &Bed, file: &str| bed.path(&format!("nodes/eu-1/{file}"));
    let pair = |bed: &Bed, name: &str, ending: &str| {
        ["pem", "key"].map(|kind| std::fs::read_to_string(path(bed, &format!("{name}.{kind}{ending}"))).unwrap())
    };
    let borrow = || {
        for file in ["api.pem", "api.key"] {
            std::fs::copy(path(&other, file), path(&bed, file)).unwrap();
        }
        pair(&bed, "api", "")
    };
    let renew = |bed: &Bed, more: &[&str], is_success: bool, words: &str| {
        let output = holdfast(&[&["renew", &bed.path("")], more].concat());
        assert!(output.status.success() == is_success && said(&output).contains(words), "{words}: {}", said(&output));
    };

    let foreign = borrow();
    let link = pair(&bed, "node", "");
    renew(&bed, &[], true, "api.pem: left alone");
    assert_eq!(pair(&bed, "api", ""), foreign);
    assert_ne!(pair(&bed, "node", ""), link);

    renew(&bed, &["--replace-foreign"], true, "api.key.foreign: kept");
    assert_eq!(pair(&bed, "api", ".foreign"), foreign);
    renew(&bed, &[], true, "eu-1: new certificates");

    // A second foreign certificate must not take the place of the first one's copy.
    renew(&other, &[], true, "eu-1: new certificates");
    let second = borrow();
    renew(&bed, &["--replace-foreign"], false, "move it away");
    assert_eq!([pair(&bed, "api", ""), pair(&bed, "api", ".foreign")], [second, foreign]);
}
