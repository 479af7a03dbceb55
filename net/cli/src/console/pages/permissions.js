// The console's user, and the notes that name the permissions which that user lacks.

import { el, getJson } from "/common.js";

/** The document of `/api/session`. Until it has arrived, nothing is known to be hidden. */
export const session = { user: null, restricted: false, describes_cluster: true };

export async function loadSession() {
  Object.assign(session, await getJson("session", undefined, 6000));
}

const NAMED_MAX = 3;

export const note = (...text) => el("p", { class: "note" }, ...text);

/** Says that a part of a page needs permissions. */
export function needs(part, ...permissions) {
  const more = permissions.length - NAMED_MAX;
  const names = permissions.slice(0, NAMED_MAX).join(", ") + (more > 0 ? ` and ${more} more` : "");
  return note(`To see ${part}, you need the permission${permissions.length > 1 ? "s" : ""} `, el("b", {}, names), ".");
}

/** Returns a note for each of `parts` that the member `missing` of any of the documents names. */
export function missing(documents, parts) {
  return Object.entries(parts).map(([key, part]) => {
    const permissions = new Set(documents.map((it) => it.missing?.[key]).filter(Boolean));
    return permissions.size > 0 ? needs(part, ...permissions) : null;
  });
}

/** Returns a note for users to whom ACLs apply. A broker does not reveal whether it has left something out. */
export const ifRestricted = (text) => (session.restricted ? note(text) : null);
