// The pages of ACLs and users.

import { count, el, partial, searchable } from "/common.js";
import { missing, note } from "/permissions.js";

const code = (text) => el("span", { class: "mono" }, text);

function resource(acl) {
  if (acl.pattern_type === "Prefixed") return [acl.name, el("span", { class: "quiet" }, " (prefix)")];
  return acl.name === "*" ? ["*", el("span", { class: "quiet" }, " (all)")] : acl.name;
}

function rules({ super_users: users, allows_without_acls: isOpen }) {
  if (!users) return null;
  return el(
    "p",
    {},
    users.length > 0 ? ["Super users may do everything: ", code(users.join("; ")), ". "] : "There are no super users. ",
    `A resource without ACLs is ${isOpen ? "open to everyone" : "closed to all others"}.`,
  );
}

export const acls = {
  title: "ACLs",
  path: () => partial("acls"),
  draw(view) {
    const { data } = view;
    if (!data.enabled) {
      const text = "ACLs are off, so every client that can connect may do everything. To turn them on, set ";
      return [el("h1", {}, "ACLs"), el("p", {}, text, code("authorizer.class.name"), " on every node.")];
    }
    // The page of users links here with a principal.
    view.search ??= view.name;
    const columns = [
      { name: "Principal", kind: "name", value: (it) => it.principal },
      {
        name: "Permission",
        value: (it) => el("span", { class: it.permission === "Deny" ? "bad" : "good" }, it.permission),
      },
      { name: "Operation", value: (it) => it.operation },
      { name: "Resource", value: (it) => it.resource_type },
      { name: "Name", kind: "name", value: resource },
      { name: "From host", value: (it) => it.host },
    ];
    const text = (it) => [it.principal, it.permission, it.operation, it.resource_type, it.name, it.host].join(" ");
    return [
      el("h1", {}, "ACLs"),
      rules(data),
      el(
        "p",
        { class: "quiet" },
        "A Deny wins over any Allow, and the ACLs of User:* apply to everyone. To check a request, run ",
        code("riverrun acl test"),
        ".",
      ),
      missing([data], { super_users: "the super users" }),
      data.total > data.acls.length
        ? note(`These are ${count(data.acls.length)} of ${count(data.total)} ACLs. Run riverrun acl list for all.`)
        : null,
      searchable(view, "ACLs", columns, data.acls, text),
    ];
  },
};

export const users = {
  title: "Users",
  path: () => "users",
  draw(view) {
    const credential = (it) => `${it.mechanism} (${count(it.iterations)} iterations)`;
    const columns = [
      { name: "User", kind: "name", value: (it) => it.user },
      { name: "Mechanisms", value: (it) => it.credentials.map(credential).join(", ") },
      { name: "ACLs", value: (it) => el("a", { href: `#/acls/${encodeURIComponent(`User:${it.user}`)}` }, "show") },
    ];
    return [
      el("h1", {}, "Users"),
      el(
        "p",
        { class: "quiet" },
        "The cluster stores only SCRAM users, not those of PLAIN, OAUTHBEARER or certificates. To add one, run ",
        code("riverrun user add NAME"),
        ".",
      ),
      searchable(view, "users", columns, view.data, (it) => it.user),
    ];
  },
};
