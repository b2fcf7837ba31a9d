// Elements without markup: whatever a device or a user has chosen becomes a text node here, so it is never read as HTML.

/** Makes an element: `make('p.note', {id: 'x', onclick: act}, 'text', child)`. Empty children are left out. */
export function make(tag, ...rest) {
  const [name, ...classes] = tag.split('.');
  const node = document.createElement(name);
  if (classes.length) node.className = classes.join(' ');
  // Otherwise it would send the form that it stands in.
  if (name === 'button') node.type = 'button';
  const properties = isProperties(rest[0]) ? rest.shift() : {};
  node.append(...present(rest));
  // After the children: a select has its value only when it has its options.
  for (const [key, value] of Object.entries(properties)) assign(node, key, value);
  return node;
}

/** Puts other children into an element; empty ones are left out. */
export function fill(node, ...children) {
  node.replaceChildren(...present(children));
  return node;
}

/**
 * Shows the parts between backticks as code.
 * @param {string} text
 */
export const withCode = (text) => text.split('`').map((part, index) => (index % 2 ? make('code', part) : part));

function present(children) {
  return children
    .flat(Infinity)
    .filter((child) => child !== undefined && child !== null && child !== false && child !== '');
}

function isProperties(value) {
  return value !== null && typeof value === 'object' && !(value instanceof Node) && !Array.isArray(value);
}

function assign(node, key, value) {
  if (value === undefined || value === null || value === false) return;
  if (key.startsWith('on')) node.addEventListener(key.slice(2), value);
  else if (key === 'value') node.value = value;
  else node.setAttribute(key, value === true ? '' : value);
}

const SVG = 'http://www.w3.org/2000/svg';

/** Makes an element of SVG. */
export function drawing(name, attributes, ...children) {
  const node = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
  node.append(...children);
  return node;
}

let ids = 0;

/** An id that no other element of the page has. */
export function freshId() {
  ids += 1;
  return `e${ids}`;
}
