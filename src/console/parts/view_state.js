// Carries selected text and open sections across a redraw, which replaces their elements.

// The ends of a selection are found again by this many characters, because numbers between them may have changed.
const ANCHOR_CHARACTERS = 24;

/**
 * The occurrence of `part` that is closest to `expected`, or -1.
 * @param {string} text
 * @param {string} part
 * @param {number} expected
 */
function nearest(text, part, expected) {
  const found = [text.lastIndexOf(part, expected), text.indexOf(part, expected)].filter((at) => at >= 0);
  return found.sort((a, b) => Math.abs(a - expected) - Math.abs(b - expected))[0] ?? -1;
}

/**
 * The text node that contains a character of `root`, and the character's offset in that node.
 * @param {Node} root
 * @param {number} position
 * @returns {[Node, number]}
 */
function locate(root, position) {
  const walker = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  let offset = position;
  while (walker.nextNode() && offset >= walker.currentNode.textContent.length)
    offset -= walker.currentNode.textContent.length;
  return [walker.currentNode, offset];
}

/** @param {HTMLElement} root */
function saveSelection(root) {
  const selection = getSelection();
  const range = selection.rangeCount > 0 ? selection.getRangeAt(0) : undefined;
  const selected = range?.toString();
  if (!selected || !root.contains(range.commonAncestorContainer)) return undefined;
  const preceding = new Range();
  preceding.setStart(root, 0);
  preceding.setEnd(range.startContainer, range.startOffset);
  const [position, ends] = [preceding.toString().length, [range.startContainer, range.endContainer]];
  return () => {
    if (ends.every((node) => node.isConnected) && !range.collapsed) return;
    const [text, tail] = [root.textContent, selected.slice(-ANCHOR_CHARACTERS)];
    const start = nearest(text, selected.slice(0, ANCHOR_CHARACTERS), position);
    const tailStart = nearest(text, tail, start + selected.length - tail.length);
    if (start < 0 || tailStart < start) return;
    const [lastNode, lastOffset] = locate(root, tailStart + tail.length - 1);
    selection.setBaseAndExtent(...locate(root, start), lastNode, lastOffset + 1);
  };
}

/** @param {HTMLDetailsElement} details */
const keyOf = (details) => `${details.closest('[aria-label]')?.ariaLabel} ${details.firstChild.textContent}`;

/** Call this before a redraw, and the returned function afterwards. */
export function saveViewState() {
  const root = document.querySelector('main') ?? document.body;
  const restoreSelection = saveSelection(root);
  const before = new Set(root.querySelectorAll('details'));
  const open = [...before].filter((it) => it.open).map((node) => ({ node, key: keyOf(node) }));
  return () => {
    const lost = new Set(open.filter(({ node }) => !node.isConnected).map(({ key }) => key));
    for (const details of lost.size ? root.querySelectorAll('details') : [])
      if (!before.has(details) && lost.delete(keyOf(details))) details.open = true;
    restoreSelection?.();
  };
}
