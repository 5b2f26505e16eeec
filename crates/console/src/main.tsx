// The entry point of the console.

import "uplot/dist/uPlot.min.css";
import "./styles/base.css";
import "./styles/parts.css";
import "./styles/pages.css";
import { render } from "preact";
import { App } from "./app";
import { finishSingleSignOn } from "./pages/account/sso";

finishSingleSignOn();
render(<App />, document.body);
