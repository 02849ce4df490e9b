import * as config from "@weft/sdk/config";

/** Posts a mail to the service at `mail-url`. Without that setting, the mail goes to the log. A failure retries the job. */
async function send(to: string, subject: string, text: string): Promise<void> {
  const url = config.get("mail-url");
  if (!url) return console.log(`mail to ${to}: ${subject}: ${text}`);
  const response = await fetch(url, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ to, subject, text }),
  });
  if (!response.ok) throw new Error(`the mail service answered with ${response.status}`);
}

export const mailer: typeof import("app:actors/mailer") = {
  welcome: (address, username) =>
    send(address, "Welcome to Conduit", `Hello ${username}, write your first article at ${config.get("site")}/editor`),
  resetPassword: (address, token) =>
    send(address, "Reset your password", `This link works for 15 minutes: ${config.get("site")}/reset#${token}`),
};
