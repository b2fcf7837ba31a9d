//! Decompresses elliptic curve points.
//!
//! The keys are public, so the arithmetic need not be constant-time. A curve library would add a dozen dependencies for
//! this one equation, while `num-bigint` is already needed for certificates.

use num_bigint::BigUint;

/// A curve `y² = x³ - 3x + b` over a prime `p` with `p mod 4 = 3`, so a square root is one modular exponentiation.
#[derive(Clone, Copy, Debug)]
pub struct Curve {
    prime: &'static [u8],
    b: &'static [u8],
}

/// P-256 (secp256r1), from FIPS 186-4.
pub const P256: Curve = Curve {
    prime: b"ffffffff00000001000000000000000000000000ffffffffffffffffffffffff",
    b: b"5ac635d8aa3a93e7b3ebbd55769886bc651d06b0cc53b0f63bce3c3e27d2604b",
};

/// P-384 (secp384r1), from FIPS 186-4.
pub const P384: Curve = Curve {
    prime:
        b"fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffeffffffff0000000000000000ffffffff",
    b: b"b3312fa7e23ee7e4988e056be3f82d19181d9c6efe8141120314088f5013875ac656398d8a2ed19d2a85c8edd3ec2aef",
};

impl Curve {
    /// Converts a compressed SEC 1 point (prefix 2 or 3, then x) to the uncompressed form (prefix 4, then x and y).
    /// Returns `None` if the point is malformed or not on the curve.
    pub fn decompress(self, point: &[u8]) -> Option<Vec<u8>> {
        let prime = number(self.prime);
        let (sign, x) = point.split_first().filter(|(sign, _)| matches!(sign, 2 | 3))?;
        let size = self.prime.len() / 2;
        let first = BigUint::from_bytes_be(x);
        if x.len() != size || first >= prime {
            return None;
        }
        // `(p - 3)x` replaces `-3x`, because the numbers are unsigned.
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
    fn invalid_points_are_rejected() {
        let size = P256.prime.len() / 2;
        let with = |sign: u8, last: u8| [vec![sign], vec![0; size - 1], vec![last]].concat();
        // About half of all x values have no point on the curve.
        let found = (0..20).filter(|last| P256.decompress(&with(2, *last)).is_some()).count();
        assert!((1..20).contains(&found), "{found}");
        assert_eq!(P256.decompress(&with(4, 5)), None);
        assert_eq!(P256.decompress(&with(2, 5)[..size]), None);
        assert_eq!(P256.decompress(&[vec![2], vec![0xff; size]].concat()), None);
        assert_eq!(P256.decompress(&[]), None);
    }
}
