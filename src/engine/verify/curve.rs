//! Points of elliptic curves of which only one coordinate was written.
//!
//! Keys are public, so the arithmetic may take as long as it takes. A library for whole curves would bring a dozen
//! packages for this one equation; `num-bigint` is there for certificates anyway.

use num_bigint::BigUint;

/// A curve of the form `y² = x³ - 3x + b` over a prime `p` with `p mod 4 = 3`, which makes square roots a power.
#[derive(Clone, Copy, Debug)]
pub struct Curve {
    prime: &'static [u8],
    b: &'static [u8],
}

/// As FIPS 186-4 names it, secp256r1.
pub const P256: Curve = Curve {
    prime: b"ffffffff00000001000000000000000000000000ffffffffffffffffffffffff",
    b: b"5ac635d8aa3a93e7b3ebbd55769886bc651d06b0cc53b0f63bce3c3e27d2604b",
};

/// As FIPS 186-4 names it, secp384r1.
pub const P384: Curve = Curve {
    prime:
        b"fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffeffffffff0000000000000000ffffffff",
    b: b"b3312fa7e23ee7e4988e056be3f82d19181d9c6efe8141120314088f5013875ac656398d8a2ed19d2a85c8edd3ec2aef",
};

impl Curve {
    /// Both coordinates of a point, after the byte 4, from the form that begins with 2 or 3 and has only the first one.
    /// `None` if it is no such point of the curve.
    pub fn decompress(self, point: &[u8]) -> Option<Vec<u8>> {
        let prime = number(self.prime);
        let (sign, x) = point.split_first().filter(|(sign, _)| matches!(sign, 2 | 3))?;
        let size = self.prime.len() / 2;
        let first = BigUint::from_bytes_be(x);
        if x.len() != size || first >= prime {
            return None;
        }
        // `- 3x` without a negative number.
        let square = (first.pow(3) + (&prime - 3_u8) * &first + number(self.b)) % &prime;
        let root = square.modpow(&((&prime + 1_u8) >> 2), &prime);
        if &root * &root % &prime != square {
            return None;
        }
        let second = if root.bit(0) == (sign & 1 == 1) { root } else { &prime - root };
        let second = second.to_bytes_be();
        let zeros = vec![0; size.checked_sub(second.len())?];
        Some([&[4], x, &zeros, &second].concat())
    }
}

fn number(digits: &[u8]) -> BigUint {
    BigUint::parse_bytes(digits, 16).expect("the constants are hexadecimal")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The base points of the two curves, from FIPS 186-4.
    const BASES: [(Curve, &str, &str); 2] = [
        (
            P256,
            "6b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296",
            "4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5",
        ),
        (
            P384,
            "aa87ca22be8b05378eb1c71ef320ad746e1d3b628ba79b9859f741e082542a385502f25dbf55296c3a545e3872760ab7",
            "3617de4a96262c6f5d9e98bf9292dc29f8f41dbd289a147ce9da3113b5f0b8c00a60b1ce1d7e819d7a431d7c90ea0e5f",
        ),
    ];

    #[test]
    fn the_second_coordinate_is_found() {
        for (curve, x, y) in BASES {
            let (x, y) = (number(x.as_bytes()), number(y.as_bytes()));
            let whole = [vec![4], x.to_bytes_be(), y.to_bytes_be()].concat();
            let point = |sign| [vec![sign], x.to_bytes_be()].concat();
            let sign = if y.bit(0) { 3 } else { 2 };
            assert_eq!(curve.decompress(&point(sign)), Some(whole));
            let other =
                curve.decompress(&point(5 - sign)).expect("the point opposite has the same first coordinate");
            assert_eq!(BigUint::from_bytes_be(&other[1 + x.to_bytes_be().len()..]) + y, number(curve.prime));
        }
    }

    #[test]
    fn what_is_no_point_is_refused() {
        let size = P256.prime.len() / 2;
        let with = |sign: u8, last: u8| [vec![sign], vec![0; size - 1], vec![last]].concat();
        // Half of all numbers are the first coordinate of no point.
        let found = (0..20).filter(|last| P256.decompress(&with(2, *last)).is_some()).count();
        assert!((1..20).contains(&found), "{found}");
        assert_eq!(P256.decompress(&with(4, 5)), None);
        assert_eq!(P256.decompress(&with(2, 5)[..size]), None);
        assert_eq!(P256.decompress(&[vec![2], vec![0xff; size]].concat()), None);
        assert_eq!(P256.decompress(&[]), None);
    }
}
