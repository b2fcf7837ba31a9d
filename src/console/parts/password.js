// Passwords that are made here and shown once.

// No look-alikes, and only specials that need no quotes in shells and configuration files. As `src/engine/verify/generate.rs`.
const ALPHABET = 'abcdefghijkmnopqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789-_.';
const LENGTH = 24;
const GROUPS = [/[a-z]/, /[A-Z]/, /[0-9]/, /[-_.]/];

/** A random password that every rule of the server accepts. */
export function newPassword() {
  for (;;) {
    // Bytes beyond a multiple of the alphabet would make its first characters likelier.
    const fair = 256 - (256 % ALPHABET.length);
    const random = [...crypto.getRandomValues(new Uint8Array(4 * LENGTH))].filter((byte) => byte < fair);
    const text = random
      .slice(0, LENGTH)
      .map((byte) => ALPHABET[byte % ALPHABET.length])
      .join('');
    if (text.length === LENGTH && GROUPS.every((group) => group.test(text)) && /^[a-z]/i.test(text)) return text;
  }
}
