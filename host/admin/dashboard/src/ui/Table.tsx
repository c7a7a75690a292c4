import type { ComponentChildren } from "preact"

/** A heading, and the class of the column's cells. */
export type Column = string | [heading: string, className: string]

/** A table that scrolls within its container, also by keyboard. */
export function Table({ label, columns, children }: { label: string; columns: Column[]; children: ComponentChildren }) {
  return (
    <div class="scroll table" tabIndex={0}>
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => {
              const [heading, className] = typeof column === "string" ? [column] : column
              return (
                <th scope="col" class={className}>
                  <span>{heading}</span>
                </th>
              )
            })}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  )
}
