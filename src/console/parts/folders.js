// Names the folder of a resource, for a caller who sees several folders. Each function adds nothing otherwise.

import { folderOf, folderText, pageFolder, seesSeveralFolders } from '../caller.js';
import { make } from '../dom.js';
import { nameOf } from '../kinds.js';

/**
 * The name of a registry or broker namespace in a picker.
 * @param {{id: string, name?: string, folderId?: string}} space
 * @returns {string}
 */
export const nameWithFolder = (space) =>
  seesSeveralFolders && space.folderId ? `${nameOf(space)} (${space.folderId})` : nameOf(space);

/** The line above the heading of a page that has declared its folder. */
export const folderLine = () => folderText(pageFolder()) && make('p.scope', folderText(pageFolder()));

/**
 * A remark after a name in a list.
 * @param {string} spaceId
 */
export const folderRemark = (spaceId) =>
  folderText(folderOf(spaceId)) && make('span.soft', ` · ${folderText(folderOf(spaceId))}`);

/**
 * A second line for a table cell. A column of its own would not fit beside the others.
 * @param {string} spaceId of a registry or broker namespace that the page has declared
 */
export const folderNote = (spaceId) =>
  folderText(folderOf(spaceId)) && make('p.folder-note', folderText(folderOf(spaceId)));
