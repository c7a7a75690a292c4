import { render } from "preact"
import { App } from "./shell/App"
import "uplot/dist/uPlot.min.css"
import "./styles/base.css"
import "./styles/controls.css"
import "./styles/shell.css"
import "./styles/overview.css"
import "./styles/placement.css"
import "./styles/streams.css"
import "./styles/usage.css"
import "./styles/policies.css"

render(<App />, document.body.appendChild(document.createElement("div")))
