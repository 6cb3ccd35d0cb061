// The login form, and the frame of pages outside the shell.

import { post, setToken } from "./api.js";
import { h, render } from "./dom.js";
import { failure, field, notice, select } from "./widgets.js";

export function standalone(title, ...content) {
  const brand = h("div.brand", h("img", { src: "assets/icon.svg", alt: "" }), "Vltava");
  return h("main.standalone", h("div.card.stack", brand, h("h1", title), content));
}

export function loginPage(parent, mechanisms, loggedIn) {
  const problem = h("div");
  const onsubmit = async (event) => {
    event.preventDefault();
    render(problem);
    try {
      setToken((await post("login", Object.fromEntries(new FormData(form)))).token);
      loggedIn();
    } catch (error) {
      render(problem, failure(error));
    }
  };
  const form = h("form.stack", { onsubmit },
    h("p.muted", "Use your Kafka credentials. The console can do what your ACLs allow."),
    !isSecureContext && notice("this page is not served over HTTPS, so your password would cross the network unencrypted"),
    field("User name", h("input", { name: "user", required: true, autocomplete: "username", autocapitalize: "off" })),
    field("Password", h("input", { name: "password", type: "password", required: true, autocomplete: "current-password" })),
    field("Mechanism", select({ name: "mechanism" }, mechanisms)),
    problem,
    h("button.primary", "Log in"));
  document.title = "Log in · Vltava";
  parent.replaceChildren(standalone("Log in", form));
  form.elements.user.focus();
}
