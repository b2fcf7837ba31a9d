// The drawings of the page, as strokes on a field of 24 by 24.

import { drawing } from '../dom.js';

const PATHS = {
  overview: 'M4 13h6V4H4zM14 20h6v-9h-6zM4 20h6v-3H4zM14 7h6V4h-6z',
  devices: 'M7 3h10v18H7zM10.500 17.500h3',
  alarms: 'M4 17h16l-2-3v-4a6 6 0 0 0-12 0v4zM10 20h4',
  rollouts: 'M4 20v-4h4v4zM10 20v-9h4v9zM16 20V4h4v16z',
  registries: 'M4 5h16v5H4zM4 14h16v5H4zM8 7.500h.01M8 16.500h.01',
  brokers: 'M12 5v5M12 14v5M5 12h5M14 12h5M12 3a2 2 0 1 0 0 .01M12 10a2 2 0 1 0 0 4 2 2 0 0 0 0-4M3 12h.01M21 12h.01',
  messages: 'M4 5h16v11H9l-5 4z',
  sessions: 'M9 7H5a4 4 0 0 0 0 10h4M15 7h4a4 4 0 0 1 0 10h-4M8 12h8',
  trace: 'M3 12h4l3-7 4 14 3-7h4',
  routes: 'M3 12h6l5-6h7M9 12l5 6h7M18 3l3 3-3 3M18 15l3 3-3 3',
  usage: 'M12 3a9 9 0 1 0 9 9h-9zM16 3.5A9 9 0 0 1 20.5 8H16z',
  groups: 'M3 12h15M8 12l5-7h5M8 12l5 7h5M21 5h.01M21 12h.01M21 19h.01',
  outputs: 'M3 8v8M3 12h9M9 9l3 3-3 3M15 7c0-2.500 6-2.500 6 0s-6 2.500-6 0v10c0 2.500 6 2.500 6 0V7',
  refused: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M6 6l12 12',
  cluster:
    'M12 4a2 2 0 1 0 0 4 2 2 0 0 0 0-4M5 16a2 2 0 1 0 0 4 2 2 0 0 0 0-4M19 16a2 2 0 1 0 0 4 2 2 0 0 0 0-4M11 8l-5 8M13 8l5 8M7 18h10',
  access: 'M8 11a4 4 0 1 0 0 8 4 4 0 0 0 0-8M11 12l9-9M16 7l3 3',
  topics: 'M4 4h7v4H4zM13 10h7v4h-7zM13 17h7v4h-7zM7 8v11h6M7 12h6',
  certificates: 'M12 3a6 6 0 1 0 0 12 6 6 0 0 0 0-12M8.500 14L7 21l5-2.500 5 2.500-1.500-7',
  identities: 'M3 5h18v14H3zM9 8a2 2 0 1 0 0 4 2 2 0 0 0 0-4M6 16c1-2 5-2 6 0M15 10h3M15 14h3',
  audit: 'M6 3h12v18H6zM9 8h6M9 12h6M9 16h3',
  copy: 'M9 9h11v11H9zM5 15H4V4h11v1',
  done: 'M5 13l4 4L19 7',
  close: 'M6 6l12 12M18 6L6 18',
  menu: 'M4 7h16M4 12h16M4 17h16',
  search: 'M11 4a7 7 0 1 0 0 14 7 7 0 0 0 0-14M16 16l4 4',
  theme: 'M12 4a8 8 0 1 0 0 16zM12 4a8 8 0 0 1 0 16',
  leave: 'M14 4h5v16h-5M4 12h11M8 8l-4 4 4 4',
};

/** A drawing beside a text; without a text the button around it needs a label. */
export function icon(name) {
  const path = drawing('path', { d: PATHS[name] });
  return drawing('svg', { class: 'icon', viewBox: '0 0 24 24', 'aria-hidden': 'true' }, path);
}
