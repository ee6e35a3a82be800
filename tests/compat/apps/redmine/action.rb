# Makes a project with nested issues and time entries, and reads it through queries, the search and pages.
def check(found, expected)
  raise "#{found.inspect} is not #{expected.inspect}" unless found == expected
end

User.current = admin = User.find_by!(login: 'admin')
project = Project.create!(name: 'Shop', identifier: 'shop')
common = {project: project, tracker: Tracker.first, author: admin}
parent = Issue.create!(subject: 'Checkout', **common)
children = (1..3).map { |n| Issue.create!(subject: "Step #{n}", parent_issue_id: parent.id, estimated_hours: n, **common) }
children.each { |issue| TimeEntry.create!(issue: issue, user: admin, hours: 1.5, spent_on: Date.today, activity: TimeEntryActivity.first) }
issue = children.first.reload
issue.init_journal(admin, 'The payment fails')
issue.update!(status: IssueStatus.find_by!(name: 'Closed'))
children.last.reload.destroy!

check [parent.reload.total_estimated_hours, parent.total_spent_hours, parent.done_ratio], [3, 3, 33]
query = IssueQuery.new(name: '_', project: project, group_by: 'tracker', sort_criteria: [%w[spent_hours desc]])
check [query.issues.map(&:subject), query.result_count_by_group.values], [['Step 2', 'Checkout'], [2]]
check Redmine::Search::Fetcher.new('PAYMENT', admin, ['issues'], nil).results(0, 10), [issue]
browser = ActionDispatch::Integration::Session.new(Rails.application)
%w[issues activity time_entries issues/gantt].each do |page|
  browser.get "/projects/shop/#{page}"
  check [page, browser.response.status, browser.response.body.include?('Step 2')], [page, 200, true]
end
