import { recall, remember } from "../lib/storage"
import { Store, useStore } from "../lib/store"
import { Icon } from "../ui/Icon"

const system = matchMedia("(prefers-color-scheme: dark)")
const systemTheme = () => (system.matches ? "dark" : "light")
const theme = new Store("")

function apply(name: string | null) {
  theme.set(name ?? systemTheme())
  document.documentElement.dataset.theme = theme.value
}

apply(recall("localStorage", "theme"))
system.addEventListener("change", () => apply(recall("localStorage", "theme")))

export function ThemeToggle() {
  const other = useStore(theme) === "dark" ? "light" : "dark"
  const toggle = () => {
    // Returning to the system's theme follows the system again.
    remember("localStorage", "theme", other === systemTheme() ? null : other)
    apply(other)
  }
  return (
    <button type="button" class="quiet square" aria-label={`Use the ${other} theme`} onClick={toggle}>
      <Icon name={other === "dark" ? "moon" : "sun"} />
    </button>
  )
}
