// Paths of znodes, and their addresses in the page.

import { el } from "./dom.js";

export const parentOf = (path) => path.slice(0, path.lastIndexOf("/")) || "/";
export const join = (parent, name) => `${parent === "/" ? "" : parent}/${name}`;
// Addresses can be shared, and the browser's Back goes back.
export const addressOf = (path) => `#${path.split("/").map(encodeURIComponent).join("/")}`;
export const pathOf = (address) => `/${address.split("/").filter(Boolean).map(decodeURIComponent).join("/")}`;
export const linkTo = (path, text) => el("a", { href: addressOf(path), textContent: text });
