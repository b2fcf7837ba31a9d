// Forms: labelled fields, and errors beside the field that they are about.

import { fill, freshId, make } from '../dom.js';
import { t } from '../i18n.js';
import { isSecondClick, perform } from './action.js';
import { failure } from './notice.js';

/** A labelled field. `name` is that of the field in the request, by which the server complains. */
export function field({ label, name, hint = '', control = null, ...attributes }) {
  const id = freshId();
  const input = control ?? make('input', { type: 'text', autocomplete: 'off', spellcheck: 'false', ...attributes });
  input.id = id;
  if (name) input.name = name;
  input.setAttribute('aria-describedby', `${id}-hint ${id}-error`);
  return make(
    'div.field',
    { 'data-field': name },
    make('label', { for: id }, label),
    input,
    make('p.hint', { id: `${id}-hint` }, hint),
    make('p.error', { id: `${id}-error`, role: 'alert' }),
  );
}

/** A choice among options, each `[value, text]`. */
export function choice(options, value, attributes = {}) {
  return make(
    'select',
    { value, ...attributes },
    options.map(([key, text]) => make('option', { value: key }, text)),
  );
}

/** Buttons of which one is pressed, as radio buttons: arrows move between them. */
export function segments({ label, options, value, onchange }) {
  const name = freshId();
  return make(
    'fieldset.segments',
    make('legend.silent', label),
    options.map(([key, text]) =>
      make(
        'label',
        make('input', { type: 'radio', name, value: key, checked: key === value, onchange: () => onchange(key) }),
        text,
      ),
    ),
  );
}

/** A form that does something when it is sent. `act` gets its values by name. */
export function form({ action, act, cancel = null, inline = false, isPrimary = true }, ...content) {
  const place = make('div');
  const onclick = (event) => isSecondClick(event) && event.preventDefault();
  const button = make(`button.button${isPrimary ? '.primary' : ''}`, { type: 'submit', onclick }, action);
  const buttons = make('div.actions', cancel && make('button.button', { onclick: cancel }, t('cancel')), button);
  const node = make(`form${inline ? '.inline' : ''}`, { novalidate: true }, content, buttons, place);
  const submit = () => {
    clear(node, place);
    return act(Object.fromEntries(new FormData(node)));
  };
  node.addEventListener('submit', (event) => {
    event.preventDefault();
    perform(button, submit, (error) => complain(node, place, error));
  });
  return node;
}

function clear(node, place) {
  place.replaceChildren();
  for (const error of node.querySelectorAll('.error')) error.textContent = '';
  for (const input of node.querySelectorAll('[aria-invalid]')) input.removeAttribute('aria-invalid');
}

/** An error of our own about one field, in the form in which the server complains. */
export function mistake(name, description) {
  return Object.assign(new Error(description), { status: 400, fields: [{ field: name, description }] });
}

function complain(node, place, error) {
  const rest = [];
  for (const { field: name, description } of error.fields ?? []) {
    const wrong = [...node.querySelectorAll('[data-field]')].find((each) => belongs(name, each.dataset.field));
    if (!wrong) {
      rest.push(`${name}: ${description}`);
      continue;
    }
    const text = wrong.querySelector('.error');
    // In a group of rows, such as labels, the rest of the name says which row is meant.
    const said = wrong.matches('fieldset') && name !== wrong.dataset.field ? `${name}: ${description}` : description;
    text.textContent = [text.textContent, said].filter(Boolean).join('; ');
    wrong.querySelector('input, select, textarea')?.setAttribute('aria-invalid', 'true');
  }
  if (rest.length || !error.fields?.length) {
    fill(place, failure(rest.length ? Object.assign(new Error(rest.join('; ')), { status: error.status }) : error));
  }
  // The place is below the buttons, which may be at the edge of the screen.
  place.firstElementChild?.scrollIntoView({ block: 'nearest' });
  node.querySelector('[aria-invalid]')?.focus();
}

// `labels["a"]` belongs to `labels`, and `message.topic` to `topic`.
const belongs = (name, wanted) => name.split(/[[ ]/)[0].split('.').includes(wanted);
