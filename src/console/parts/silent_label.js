// The badge of a device that has stopped publishing.

import { make } from '../dom.js';
import { howLong } from '../format.js';
import { t } from '../i18n.js';

/**
 * Shows how long ago the device last published, if it ever did.
 * @param {{silent: boolean, lastReportTime?: string}} device
 */
export const silentLabel = ({ silent, lastReportTime }) =>
  silent && make('span.label.warn', t('device.silent'), lastReportTime && [' · ', howLong(lastReportTime)]);
